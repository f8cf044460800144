package query

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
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

// wordOrCommand matches a whole command, or else a single word. A command without backticks, such as
// one in a driver's message, runs up to the end of its clause.
//
// No alternative may read past the place where it could begin again. Otherwise a text that repeats
// the beginning would take quadratic time.
var wordOrCommand = regexp.MustCompile(strings.Join([]string{
	"\\(?`kubectl [^`]*`[).,:;]*",
	`kubectl .*?(?:[;.] |$)`,
	`\S+`,
}, "|"))

// splitWords splits a text at white space. A command counts as one word, so that it stays in one
// piece and can be copied.
func splitWords(text string) []string {
	words := wordOrCommand.FindAllString(OneLine(text), -1)
	for i, word := range words {
		words[i] = strings.TrimSpace(word)
	}
	return words
}

// wordsOfProse is like splitWords for a text in which no command is ours. It joins each command to
// the word before it, because a line that began with the command would look like our advice.
func wordsOfProse(prose string) []string {
	var words []string
	var joined []string
	for _, word := range splitWords(prose) {
		word = unmark(word)
		isCommand := strings.HasPrefix(word, "kubectl") || strings.Contains(word, " ")
		switch {
		case len(joined) == 0 && strings.HasPrefix(word, "kubectl"):
			// No word precedes the command.
			word = "'" + word + "'"
		case len(joined) > 0 && !isCommand:
			words = append(words, strings.Join(joined, " "))
			joined = nil
		}
		joined = append(joined, word)
	}

	if len(joined) > 0 {
		words = append(words, strings.Join(joined, " "))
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
