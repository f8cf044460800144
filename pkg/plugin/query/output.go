package query

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"
	"sigs.k8s.io/yaml"
)

// This file prints the result of a command in the format that --output selects.

// The values of --output.
const (
	OutputTable = "table"
	OutputWide  = "wide"
	OutputJSON  = "json"
	OutputYAML  = "yaml"
	outputName  = "name"
)

// ReportVersion is the version of the JSON output. Within a version, fields keep their meaning, and
// new ones may be added.
const ReportVersion = 1

// Answer is the output of a command. For JSON and YAML, the value itself is marshaled.
type Answer interface {
	// WriteTable writes the answer as text for people, with all details if wide is set.
	WriteTable(p *Page, wide bool)
}

// Named is implemented by the Answer of a command that sets Base.ListsNames.
type Named interface {
	// Names returns the lines that --output=name prints.
	Names() []string
}

// outputFormats returns the values of --output that the command accepts.
func (o *Base) outputFormats() []string {
	formats := []string{OutputTable, OutputWide, OutputJSON, OutputYAML}
	if o.ListsNames {
		formats = append(formats, outputName)
	}
	return formats
}

// printsTable reports whether --output selects text for people.
func (o *Base) printsTable() bool {
	return o.Output == OutputTable || o.Output == OutputWide
}

// Print writes an answer in the format that --output selects.
func (o *Base) Print(w io.Writer, answer Answer) error {
	text, err := o.format(answer, terminalWidth(w))
	if err == nil {
		_, err = io.WriteString(w, text)
	}
	if err != nil {
		return fmt.Errorf("print the output: %w", err)
	}
	return nil
}

// format returns the text that Print writes. width is that of the terminal, or 0 if there is none.
func (o *Base) format(answer Answer, width int) (string, error) {
	page := o.NewPage()
	page.Terminal = width

	if named, ok := answer.(Named); ok && o.Output == outputName {
		page.Lines(strings.Join(named.Names(), "\n"))
		return page.String(), nil
	}
	if o.printsTable() {
		answer.WriteTable(page, o.Output == OutputWide)
		return page.String(), nil
	}

	// YAML is converted from the finished JSON, so both formats have the same content.
	data, err := json.MarshalIndent(answer, "", "  ")
	if err != nil {
		return "", err
	}
	data = page.completeCommandsInJSON(data)
	data = escapeControlsInJSON(data)
	data = append(data, '\n')
	if o.Output == OutputYAML {
		data, err = yaml.JSONToYAML(data)
	}
	return string(data), err
}

// escapeControlsInJSON escapes the control characters that the JSON encoder leaves as they are,
// because a terminal would act on them. Newlines stay, since they are the layout of the JSON.
func escapeControlsInJSON(data []byte) []byte {
	var escaped bytes.Buffer
	for _, r := range string(data) {
		if r != '\n' && actsOnTerminal(r) {
			fmt.Fprintf(&escaped, `\u%04x`, r)
		} else {
			escaped.WriteRune(r)
		}
	}
	return escaped.Bytes()
}

func isTerminal(w io.Writer) bool {
	file, ok := w.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// terminalWidth returns the number of columns of w, or 0 if w is not a terminal.
func terminalWidth(w io.Writer) int {
	file, ok := w.(*os.File)
	if !ok {
		return 0
	}
	width, _, err := term.GetSize(int(file.Fd()))
	if err != nil {
		return 0
	}
	return width
}
