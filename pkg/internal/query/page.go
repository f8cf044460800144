package query

import (
	"fmt"
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
)

// TextWidth is the maximum length of the lines of a paragraph.
const TextWidth = 110

// Page collects an answer as text for people. Parts of an answer come from drivers and tenants, so
// all methods escape control characters with Visible. The zero value is a page for a pipe.
//
// A sentence may suggest a shell command, which hint.Command marks with backquotes. Paragraphs and
// tables complete such a marked command as the method Command does.
type Page struct {
	// Terminal is the width of the terminal. It is 0 without a terminal, and each row of a table then
	// stays on one line, so that grep can find it.
	Terminal int
	// Program, if set, replaces the name of the plugin in suggested commands.
	Program string

	// connection has the flags that are added to suggested commands.
	connection connectionFlags
	out        strings.Builder
}

// NewPage returns a page for a pipe. The commands that it suggests reach the cluster in the same way
// as the running command.
func (o *Base) NewPage() *Page {
	return &Page{Program: o.Program, connection: o.givenConnection()}
}

// Command returns a command as the user has to type it: with the user's connection flags, and with
// the name by which the user has called this program.
func (p *Page) Command(command CommandLine) string {
	return hint.AsCalled(p.connection.addTo(string(command)), p.Program)
}

// String returns all that was added to the page.
func (p *Page) String() string {
	return p.out.String()
}

// Linef adds one line that is never wrapped, such as the result of Command.
func (p *Page) Linef(format string, args ...any) {
	p.out.WriteString(Visible(fmt.Sprintf(format, args...)) + "\n")
}

// Lines adds text that this program has laid out already, and keeps its line breaks.
func (p *Page) Lines(text string) {
	for line := range strings.Lines(text) {
		p.Linef("%s", strings.TrimSuffix(line, "\n"))
	}
}

// Blank adds an empty line.
func (p *Page) Blank() {
	p.Linef("")
}

// Textf adds a paragraph, which is wrapped to fit the terminal.
func (p *Page) Textf(format string, args ...any) {
	p.Labeled("", fmt.Sprintf(format, args...))
}

// Labeled adds a paragraph after a label, which may consist only of spaces. Further lines are
// indented by the width of the label.
func (p *Page) Labeled(label, text string) {
	width := TextWidth
	if p.Terminal != 0 {
		width = min(p.Terminal, TextWidth)
	}
	p.wrap(label, text, width)
}

// WriteWarnings adds a paragraph for each warning. Unless wide is set, it shows only the first ten.
func WriteWarnings(p *Page, warnings []string, wide bool) {
	const maxShown = 10
	for i, warning := range warnings {
		if i == maxShown && !wide {
			p.Textf("Use -o wide to see %s.", Count(len(warnings)-maxShown, "more warning", "more warnings"))
			return
		}
		p.Textf("Warning: %s.", warning)
	}
}

// wrap adds the label and the text, and breaks lines between words. Each marked command gets a line
// of its own, so that it can be pasted. A word that is too long for a line is not broken.
func (p *Page) wrap(label, text string, width int) {
	indent := strings.Repeat(" ", visibleLength(label))
	line := label
	separator := "" // It is empty until the line has its first word.
	endsWithCommand := false

	for _, word := range splitWords(text) {
		command := markedCommandIn(word)
		isCommand := command != ""

		overflows := separator != "" && visibleLength(line+separator+word) > width
		commandNeedsNewLine := isCommand && line != indent
		if overflows || commandNeedsNewLine {
			p.Linef("%s", strings.TrimRight(line, " "))
			line = indent
			separator = ""
		}

		if isCommand {
			p.Linef("%s  %s", indent, p.Command(CommandLine(command)))
		} else {
			line += separator + word
			separator = " "
		}
		endsWithCommand = isCommand
	}

	// After a command, the line has nothing but its indentation.
	if !endsWithCommand {
		p.Linef("%s", line)
	}
}
