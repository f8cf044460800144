package app

import (
	"fmt"
	"io"
	"strings"

	cliflag "k8s.io/component-base/cli/flag"
)

// writeSections prints flags. component-base pads their names with spaces, which wrap in a narrow terminal.
func writeSections(w io.Writer, sections cliflag.NamedFlagSets) {
	var padded strings.Builder
	cliflag.PrintSections(&padded, sections, helpWidth)
	for line := range strings.Lines(padded.String()) {
		fmt.Fprintln(w, strings.TrimRight(line, " \n"))
	}
}
