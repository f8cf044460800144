package query

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/text"
)

const (
	// TextWidth is the maximum length of lines with text.
	TextWidth = 110
	// minColumn is the least width into which the last column of a table is wrapped, gap the space between two columns.
	minColumn, gap = 30, 3
)

// Page is an answer as text for people. Drivers and tenants write parts of an answer, so all methods pass their
// arguments through Visible. The zero value is a page for a pipe.
type Page struct {
	// Terminal is the width of the terminal. Without one it is 0, and each row of a table stays one line, for grep.
	Terminal int
	// Program replaces the name of the plugin in commands, unless it is empty.
	Program string

	connection connectionFlags
	out        strings.Builder
}

// NewPage returns a page for a pipe, whose commands reach the cluster in the same way as this command.
func (o *Base) NewPage() *Page { return &Page{Program: o.Program, connection: o.givenConnection()} }

// Command returns a command as the user has to type it. Paragraphs and tables do this for their marked commands.
func (p *Page) Command(command CommandLine) string {
	return hint.AsCalled(p.connection.addTo(string(command)), p.Program)
}

func (p *Page) String() string { return p.out.String() }

// Linef adds one line that is never broken, such as the result of Command.
func (p *Page) Linef(format string, args ...any) {
	p.out.WriteString(Visible(fmt.Sprintf(format, args...)) + "\n")
}

// Lines adds text of our own whose lines are laid out already.
func (p *Page) Lines(text string) {
	for line := range strings.Lines(text) {
		p.Linef("%s", strings.TrimSuffix(line, "\n"))
	}
}

// Blank adds an empty line.
func (p *Page) Blank() { p.Linef("") }

// Textf adds a paragraph.
func (p *Page) Textf(format string, args ...any) { p.Labeled("", fmt.Sprintf(format, args...)) }

// Labeled adds a paragraph after a label, which may be only blanks. Further lines are indented as far as the first.
func (p *Page) Labeled(label, text string) {
	p.wrap(label, text, min(cmp.Or(p.Terminal, TextWidth), TextWidth))
}

// WriteWarnings adds a paragraph for each warning. Unless wide is set, it shows only the first ten.
func WriteWarnings(p *Page, warnings []string, wide bool) {
	const shown = 10
	for i, warning := range warnings {
		if i == shown && !wide {
			p.Textf("Use -o wide to see %s.", Count(len(warnings)-shown, "more warning", "more warnings"))
			return
		}
		p.Textf("Warning: %s.", warning)
	}
}

// wrap breaks the text between its words, and gives each marked command a line of its own, so that it can be pasted.
// A word that is too long for its line is left to the terminal.
func (p *Page) wrap(label, text string, width int) {
	indent := strings.Repeat(" ", length(label))
	line, blank, command := label, "", ""
	for _, word := range words(text) {
		command = unmarked(word)
		isFull := blank != "" && length(line+blank+word) > width
		if isFull || (command != "" && line != indent) {
			p.Linef("%s", strings.TrimRight(line, " "))
			line, blank = indent, ""
		}
		if command != "" {
			p.Linef("%s  %s", indent, p.Command(CommandLine(command)))
		} else {
			line, blank = line+blank+word, " "
		}
	}
	if command == "" {
		p.Linef("%s", line)
	}
}

// Table adds rows under a header, and nothing if there is no row. If the terminal is too narrow for the columns, each
// cell gets a line of its own, after its title.
func (p *Page) Table(indent string, header []string, rows [][]string) {
	if len(rows) == 0 {
		return
	}
	if all := slices.Concat([][]string{header}, rows); p.fits(indent, all) {
		p.Columns(indent, all)
		return
	}
	for i, row := range rows {
		if i > 0 {
			p.Blank()
		}
		var cells [][]string
		for column, title := range header[:len(row)] {
			cells = append(cells, []string{title, row[column]})
		}
		p.Columns(indent, cells)
	}
}

// NarrowTable is like Table, but leaves out optional columns, in the given order, if that makes the table fit the terminal.
func (p *Page) NarrowTable(header []string, rows [][]string, optional ...string) {
	all, omitted := slices.Concat([][]string{header}, rows), 0
	for ; omitted < len(optional) && !p.fits("", all); omitted++ {
		column := slices.Index(all[0], optional[omitted])
		for i, row := range all {
			all[i] = slices.Concat(row[:column], row[column+1:])
		}
	}
	if omitted == 0 || len(rows) == 0 || !p.fits("", all) {
		p.Table("", header, rows)
		return
	}
	p.Columns("", all)
	p.Textf("Use -o wide to see %s.", strings.Join(optional[:omitted], ", "))
}

// fits reports whether the terminal is wide enough for the columns, if the last one is wrapped.
func (p *Page) fits(indent string, rows [][]string) bool {
	widths, needed := columnWidths(rows), len(indent)
	for _, width := range widths[:len(widths)-1] {
		needed += width + gap
	}
	return p.Terminal == 0 || needed+min(widths[len(widths)-1], minColumn) <= p.Terminal
}

// Columns adds at least one row with aligned cells. The last cell is wrapped to fit the terminal.
func (p *Page) Columns(indent string, rows [][]string) {
	widths := columnWidths(rows)
	for _, row := range rows {
		var cells strings.Builder
		for i, cell := range row[:len(row)-1] {
			fmt.Fprintf(&cells, "%-*s", widths[i]+gap, Visible(cell))
		}
		if start, last := indent+cells.String(), row[len(row)-1]; p.Terminal > 0 && (length(start+last) > p.Terminal || HasCommand(last)) {
			p.wrap(start, last, p.Terminal)
		} else {
			p.Linef("%s", start+hint.AsCalled(p.connection.addToMarked(last), p.Program))
		}
	}
}

func columnWidths(rows [][]string) []int {
	widths := make([]int, len(rows[0]))
	for _, row := range rows {
		for i, cell := range row {
			widths[i] = max(widths[i], length(cell))
		}
	}
	return widths
}

func length(s string) int { return utf8.RuneCountInString(Visible(s)) }

// actsOnTerminal reports whether a terminal would obey the character instead of showing it.
func actsOnTerminal(r rune) bool { return unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r) }

// Visible returns s with an escape such as \x1b in place of each character that a terminal would obey.
func Visible(s string) string {
	var shown strings.Builder
	for _, r := range s { // An invalid byte becomes U+FFFD.
		if actsOnTerminal(r) {
			shown.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		} else {
			shown.WriteRune(r)
		}
	}
	return shown.String()
}

// markedCommand matches the result of hint.Command, with the punctuation around it.
var markedCommand = regexp.MustCompile(`\(?` + hint.MarkedCommand + `[).,:;]*`)

// olderCommand matches a command in the events of earlier releases: in quotes, in parentheses, or up to the end of its clause.
const olderCommand = `"(?:kubectl|csi-provisioner) [^"]*"\S*|\(kubectl [^)]*\)\S*|kubectl .*?(?:[;.] |$)`

var wordOrCommand = regexp.MustCompile(markedCommand.String() + "|" + olderCommand + `|\S+`)

// HasCommand reports whether the text contains a result of hint.Command.
func HasCommand(text string) bool { return markedCommand.MatchString(text) }

// unmarked returns the command if the word is a marked one, and otherwise "".
func unmarked(word string) string {
	if match := markedCommand.FindStringSubmatch(word); match != nil && match[0] == word {
		return match[1]
	}
	return ""
}

// words splits a text at white space. A command counts as one word, so that it can be copied.
func words(text string) []string {
	all := wordOrCommand.FindAllString(OneLine(text), -1)
	for i := range all {
		all[i] = strings.TrimSpace(all[i])
	}
	return all
}

// OneLine returns the text with one blank in place of each run of white space.
func OneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

// boilerplate matches the phrases that our errors have in common with external-provisioner's, and that precede the cause.
// It also matches the scheduler's closing remarks about preemption.
var boilerplate = regexp.MustCompile(`error generating accessibility requirements: |error getting handle for DataSource Type \S+ by Name \S+: ` +
	`|\. (no new claims to deallocate, )?preemption: [^;]*`)

// Shorten returns a message as one line of about limit bytes at most. A longer one loses words in its middle, because it
// begins with what failed and ends with the cause. It loses its commands too: their conditions may be among those words.
func Shorten(message string, limit int) string {
	message = boilerplate.ReplaceAllString(OneLine(message), "")
	if len(message) > limit && HasCommand(message) { // An event has no field for its cause, but gives it in the first sentence.
		message, _, _ = strings.Cut(message, ". ")
	}
	if len(message) <= limit {
		return message
	}
	// take returns how many of the first words fit into half of the limit.
	take := func(words []string) (n int) {
		for room := limit / 2; n < len(words) && len(words[n]) < room && !strings.Contains(words[n], " "); n++ {
			room -= len(words[n]) + 1
		}
		return n
	}
	all := words(message)
	backward := slices.Clone(all)
	slices.Reverse(backward)
	head, tail := all[:take(all)], all[len(all)-take(backward):]
	if len(all) == 1 && !strings.Contains(message, " ") { // Some languages have no blanks.
		return text.Cut(message, limit)
	}
	return strings.Join(slices.Concat(head, []string{"..."}, tail), " ")
}
