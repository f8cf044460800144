package app

import (
	"fmt"
	"io"
	"strings"

	cliflag "k8s.io/component-base/cli/flag"
)

// writeSections prints the flags for --help, one section per group. It trims the trailing spaces with
// which component-base pads flag names, because they would wrap in a narrow terminal.
func writeSections(w io.Writer, sections cliflag.NamedFlagSets) {
	var padded strings.Builder
	cliflag.PrintSections(&padded, sections, helpWidth)
	for line := range strings.Lines(padded.String()) {
		fmt.Fprintln(w, strings.TrimRight(line, " \n"))
	}
}
