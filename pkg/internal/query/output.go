package query

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"sigs.k8s.io/yaml"
)

// The values of --output.
const (
	OutputTable = "table"
	OutputWide  = "wide"
	OutputJSON  = "json"
	OutputYAML  = "yaml"
)

// ReportVersion is the version of the JSON output. Within a version fields keep their meaning, and new ones may be
// added.
const ReportVersion = 1

// TableWidth is the maximum length of lines with text.
const TableWidth = 110

// Answer is the output of a command. For JSON and YAML it is marshaled.
type Answer interface {
	// WriteTable writes the table, with all details if wide. Cells end with a tab.
	WriteTable(w io.Writer, wide bool)
}

// Print writes an answer in the format of --output.
func (o *Base) Print(w io.Writer, a Answer) error {
	var text bytes.Buffer
	var err error
	switch o.Output {
	case OutputTable, OutputWide:
		table := tabwriter.NewWriter(&text, 0, 0, 3, ' ', 0)
		a.WriteTable(table, o.Output == OutputWide)
		err = table.Flush()
	case OutputYAML:
		var data []byte
		data, err = yaml.Marshal(a)
		text.Write(data)
	default:
		encoder := json.NewEncoder(&text)
		encoder.SetIndent("", "  ")
		err = encoder.Encode(a)
	}
	if err == nil {
		_, err = text.WriteTo(w)
	}
	if err != nil {
		return fmt.Errorf("print the answer: %w", err)
	}
	return nil
}

// WriteWrapped breaks text at blanks into lines of at most TableWidth, where words allow, and writes each after indent.
func WriteWrapped(w io.Writer, indent, text string) {
	line := ""
	for word := range strings.FieldsSeq(text) {
		if line != "" && len(indent+line+" "+word) > TableWidth {
			fmt.Fprintln(w, indent+line)
			line = ""
		}
		line = strings.TrimPrefix(line+" "+word, " ")
	}
	fmt.Fprintln(w, indent+line)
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
