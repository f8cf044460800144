package query

import (
	"fmt"
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/text"
)

// TextWidth is the maximum length of the lines of a paragraph.
const TextWidth = 110

// maxProseBytes is the length to which the text between two commands is cut. It is several times that
// of the longest event, whereas many fields that a tenant can write have no limit.
const maxProseBytes = 8 << 10

// Page collects an answer as text for people. Parts of an answer come from drivers and tenants, so
// all methods escape control characters with Visible, and cut overlong text. The zero value is a page
// for a pipe.
//
// A sentence may suggest a shell command, which hint.Command marks with backquotes. If this process has
// spelled that command, it is completed as the method Command does. Otherwise it stays text.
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
// the name by which the user has called this program. It returns "" unless the command is a result of
// CommandLineOf.
func (p *Page) Command(command CommandLine) string {
	if !hint.IsSpelled(string(command)) {
		return ""
	}
	return p.complete(string(command))
}

func (p *Page) complete(command string) string {
	return hint.AsCalled(p.connection.addTo(command), p.Program)
}

// String returns all that was added to the page.
func (p *Page) String() string {
	return p.out.String()
}

// Linef adds one line that is never wrapped, such as the result of Command.
func (p *Page) Linef(format string, args ...any) {
	var line strings.Builder
	for _, part := range splitAtAdvice(fmt.Sprintf(format, args...)) {
		line.WriteString(unmark(text.Cut(part.prose, maxProseBytes)))
		if part.command != "" {
			line.WriteString("`" + p.complete(part.command) + "`")
		}
	}
	p.writeLine(line.String())
}

// Lines adds text that this program has laid out already, and keeps its line breaks.
func (p *Page) Lines(lines string) {
	for line := range strings.Lines(lines) {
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
func (p *Page) Labeled(label, paragraph string) {
	p.wrap(text.Cut(label, maxCellBytes), paragraph, p.paragraphWidth())
}

func (p *Page) paragraphWidth() int {
	if p.Terminal == 0 {
		return TextWidth
	}
	return min(p.Terminal, TextWidth)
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

// WriteList adds a paragraph that is never cut. It is for a list of any length whose items are the
// names of existing objects.
func WriteList(p *Page, paragraph string) {
	p.wrapProse("", paragraph, p.paragraphWidth())
}

// wrap adds the label and the text, and breaks lines between words. Each command of ours gets a line
// of its own, so that it can be pasted.
func (p *Page) wrap(label, paragraph string, width int) {
	indent := strings.Repeat(" ", visibleLength(label))
	passages := splitAtAdvice(paragraph)

	for i, part := range passages {
		// The punctuation around a command is dropped, because the command leaves its sentence.
		prose := part.prose
		if i > 0 {
			prose = strings.TrimLeft(prose, ").,:;")
		}
		if part.command != "" {
			prose = strings.TrimSuffix(prose, "(")
		}

		hasText := strings.TrimSpace(label+prose) != ""
		if hasText || len(passages) == 1 {
			p.wrapProse(label, text.Cut(prose, maxProseBytes), width)
		}
		if part.command != "" {
			p.writeLine(indent + "  " + p.complete(part.command))
		}
		label = indent
	}
}

// wrapProse is like wrap for a text without our commands. A word that is too long for a line is not
// broken.
func (p *Page) wrapProse(label, prose string, width int) {
	indent := strings.Repeat(" ", visibleLength(label))
	line := unmark(label)

	for i, word := range wordsOfProse(prose) {
		switch {
		case i == 0:
			line += word
		case visibleLength(line+" "+word) > width:
			p.writeLine(line)
			line = indent + word
		default:
			line += " " + word
		}
	}
	p.writeLine(strings.TrimRight(line, " "))
}

// writeLine is the only method that writes to the page.
func (p *Page) writeLine(line string) {
	p.out.WriteString(Visible(line) + "\n")
}
