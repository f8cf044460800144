package deploy_test

import (
	"regexp"
	"strings"
	"testing"
)

var (
	// codeBlock matches a fenced block. Its groups are the language and the text.
	codeBlock = regexp.MustCompile("(?s)```(\\w*)\n(.*?)```")
	// shellComment matches a word that begins with a hash sign.
	shellComment = regexp.MustCompile(`(?:^|\s)#`)
)

// pastedLines returns the lines of a page's code blocks that a reader pastes into a shell.
func pastedLines(text string) []string {
	var lines []string
	for _, block := range codeBlock.FindAllStringSubmatch(text, -1) {
		for line := range strings.Lines(block[2]) {
			line = strings.TrimSpace(line)
			switch block[1] {
			case "sh", "bash", "shell", "":
				lines = append(lines, line)
			case "console":
				if strings.HasPrefix(line, "$ ") {
					lines = append(lines, line)
				}
			}
		}
	}
	return lines
}

// By default, an interactive zsh passes a comment to the command as arguments, and an apostrophe in
// the comment swallows the following lines.
func TestPastedCommandsHaveNoComments(t *testing.T) {
	t.Parallel()
	_, all := pages(t)
	found := 0
	for page, text := range all {
		for _, line := range pastedLines(text) {
			found++
			if shellComment.MatchString(line) {
				t.Errorf("%s: move the comment out of the block: %s", page, line)
			}
		}
	}

	const fewestExpected = 100
	if found < fewestExpected {
		t.Errorf("found only %d lines of commands, want at least %d", found, fewestExpected)
	}
}
