package app

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const runCommand = "run"

const (
	helpIndent = "        "
	helpWidth  = 100
)

// writeHelp prints the help of a command. Only that of the root and run has the flags of the sidecar.
func writeHelp(w io.Writer, command *cobra.Command, o *Options) {
	var b strings.Builder
	if command.HasParent() && command.Name() != runCommand {
		b.WriteString(strings.TrimSpace(cmp.Or(command.Long, command.Short)) + "\n")
		if !strings.Contains(command.Long, "Usage:") {
			b.WriteString("\nUsage: " + command.UseLine() + "\n")
		}
		writeCommands(&b, command)
		writeFlags(&b, "Flags", command.NonInheritedFlags())
		b.WriteString("\nThe other flags: csi-provisioner --help\n")
	} else {
		b.WriteString("csi-provisioner dynamically provisions and deletes volumes of a CSI driver for PersistentVolumeClaims.\n\nUsage: csi-provisioner [command] [flags]\n")
		writeCommands(&b, command.Root())
		for _, group := range o.groups {
			writeFlags(&b, group.title, group.flags)
		}
		b.WriteString("\nOther:\n  -h, --help\n" + helpIndent + "Print the help of the command and exit.\n")
	}
	_, _ = io.WriteString(w, b.String()) // the reader may have closed the pipe
}

func writeCommands(b *strings.Builder, command *cobra.Command) {
	for _, sub := range command.Commands() {
		if sub.IsAvailableCommand() || sub.Name() == "help" {
			fmt.Fprintf(b, "  %-12s%s\n", sub.Name(), sub.Short)
		}
	}
}

// writeFlags prints all flags but --help under a title, and nothing if there are none.
func writeFlags(b *strings.Builder, title string, flags *pflag.FlagSet) {
	heading := "\n" + title + ":\n"
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Name != "help" {
			b.WriteString(heading + flagHelp(f))
			heading = ""
		}
	})
}

func flagHelp(f *pflag.Flag) string {
	kind, usage := pflag.UnquoteUsage(f)
	head := "  --" + f.Name
	if f.Shorthand != "" {
		head = "  -" + f.Shorthand + ", --" + f.Name
	}
	def := f.DefValue
	switch f.Value.Type() {
	case "bool":
		kind = ""
	case "boolfunc":
		kind, def = "", ""
	case "int", "uint", "float32", "float64", "Level":
		kind = "number"
	case "string":
		def = fmt.Sprintf("%q", def)
	case "stringSlice":
		def = strings.Trim(def, "[]")
	}
	if kind != "" {
		head += " " + kind
	}
	if def != "" && def != `""` {
		head += " (default " + def + ")"
	}
	var b strings.Builder
	b.WriteString(head + "\n")
	for line := range strings.SplitSeq(usage, "\n") {
		for _, part := range wrap(line, helpWidth-len(helpIndent)) {
			b.WriteString(helpIndent + part + "\n")
		}
	}
	return b.String()
}

// wrap breaks text at blanks into lines of at most width bytes, where words allow.
func wrap(text string, width int) []string {
	var lines []string
	line := ""
	for word := range strings.FieldsSeq(text) {
		switch {
		case line == "":
			line = word
		case len(line)+1+len(word) > width:
			lines = append(lines, line)
			line = word
		default:
			line += " " + word
		}
	}
	return append(lines, line)
}
