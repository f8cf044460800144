package query

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
)

// This file prepares text for a terminal: it escapes control characters, and splits sentences into
// words without breaking up the shell commands that they suggest.

// Visible returns s with an escape such as \x1b in place of each character that a terminal would act
// on. An invalid byte becomes U+FFFD.
func Visible(s string) string {
	var visible strings.Builder
	for _, r := range s {
		if actsOnTerminal(r) {
			visible.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		} else {
			visible.WriteRune(r)
		}
	}
	return visible.String()
}

// actsOnTerminal reports whether a terminal would act on the character instead of showing it.
func actsOnTerminal(r rune) bool {
	return unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r)
}

// visibleLength returns the number of characters that s has once it is escaped.
func visibleLength(s string) int {
	return utf8.RuneCountInString(Visible(s))
}

// markedCommand matches a command that hint.Command has marked with backquotes, and the punctuation
// around it. Its group is the command itself.
var markedCommand = regexp.MustCompile(`\(?` + hint.MarkedCommand + `[).,:;]*`)

// legacyCommand matches a command in the events of earlier releases, which did not mark commands. It
// is in quotes, in parentheses, or runs up to the end of its clause.
const legacyCommand = `"(?:kubectl|csi-provisioner) [^"]*"\S*|\(kubectl [^)]*\)\S*|kubectl .*?(?:[;.] |$)`

// wordOrCommand matches a whole command of either kind, or else a single word.
var wordOrCommand = regexp.MustCompile(markedCommand.String() + "|" + legacyCommand + `|\S+`)

// HasCommand reports whether the text contains a command that hint.Command has marked.
func HasCommand(text string) bool {
	return markedCommand.MatchString(text)
}

// markedCommandIn returns the bare command if the whole word is a marked command, and otherwise "".
func markedCommandIn(word string) string {
	if match := markedCommand.FindStringSubmatch(word); match != nil && match[0] == word {
		return match[1]
	}
	return ""
}

// splitWords splits a text at white space. A command counts as one word, so that it stays in one
// piece and can be copied.
func splitWords(text string) []string {
	words := wordOrCommand.FindAllString(OneLine(text), -1)
	for i, word := range words {
		words[i] = strings.TrimSpace(word)
	}
	return words
}

// OneLine returns the text with one space in place of each run of white space.
func OneLine(text string) string {
	return strings.Join(strings.Fields(text), " ")
}

// Count returns the number followed by the singular or the plural, as in "1 volume" or "2 volumes".
func Count(n int, singular, plural string) string {
	if n == 1 {
		return "1 " + singular
	}
	return fmt.Sprintf("%d %s", n, plural)
}

// OrNone returns s or, if it is empty, what kubectl prints for an empty cell.
func OrNone(s string) string {
	if s == "" {
		return "<none>"
	}
	return s
}
