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

// The values of --output.
const (
	OutputTable = "table"
	OutputWide  = "wide"
	OutputJSON  = "json"
	OutputYAML  = "yaml"
	outputName  = "name"
)

func (o *Base) outputFormats() []string {
	formats := []string{OutputTable, OutputWide, OutputJSON, OutputYAML}
	if o.ListsNames {
		formats = append(formats, outputName)
	}
	return formats
}

// ReportVersion is the version of the JSON output. Within a version fields keep their meaning, and new ones may be
// added.
const ReportVersion = 1

// Answer is the output of a command. For JSON and YAML it is marshaled.
type Answer interface {
	// WriteTable writes the table, with all details if wide.
	WriteTable(p *Page, wide bool)
}

// Named is the Answer of a command with Base.ListsNames.
type Named interface {
	// Names returns the lines of --output=name.
	Names() []string
}

// Print writes an answer in the format of --output.
func (o *Base) Print(w io.Writer, a Answer) error {
	text, err := o.format(a, terminalWidth(w))
	if err == nil {
		_, err = io.WriteString(w, text)
	}
	if err != nil {
		return fmt.Errorf("print the output: %w", err)
	}
	return nil
}

func (o *Base) format(a Answer, terminal int) (string, error) {
	page := o.NewPage()
	page.Terminal = terminal
	if named, ok := a.(Named); ok && o.Output == outputName {
		page.Lines(strings.Join(named.Names(), "\n"))
		return page.String(), nil
	}
	if o.Output == OutputTable || o.Output == OutputWide {
		a.WriteTable(page, o.Output == OutputWide)
		return page.String(), nil
	}
	data, err := json.MarshalIndent(a, "", "  ")
	if err != nil {
		return "", err
	}
	data = append(escapeControls(page.completeJSON(data)), '\n')
	if o.Output == OutputYAML {
		data, err = yaml.JSONToYAML(data)
	}
	return string(data), err
}

// escapeControls escapes those characters of JSON that a terminal would obey, and that the encoder has left.
func escapeControls(data []byte) []byte {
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

// terminalWidth returns 0 if w is no terminal.
func terminalWidth(w io.Writer) int {
	if file, ok := w.(*os.File); ok {
		if width, _, err := term.GetSize(int(file.Fd())); err == nil {
			return width
		}
	}
	return 0
}

// Count returns the number with the singular or the plural.
func Count(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}

// OrNone returns s, or what kubectl prints for an empty cell.
func OrNone(s string) string {
	if s == "" {
		return "<none>"
	}
	return s
}
