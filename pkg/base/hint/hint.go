// Package hint formats the shell commands that events, errors and the plugin suggest. events.go has the
// advice that the plugin must recognize in an event.
//
// An administrator pastes these commands, and the sentences around them quote tenants and drivers.
// Two rules keep those apart:
//
//   - A command is a Line, which can be made only of constants, valid names and quoted words
//     (line.go and patch.go).
//   - The plugin presents a command as its advice only if this process has spelled it (spelled.go).
//     Anybody can write the backquotes with which a command is marked in a sentence (this file).
package hint

import (
	"cmp"
	"regexp"
	"strings"
)

// PluginName is how the manual runs the kubectl plugin.
const PluginName = "kubectl csi-provisioner"

// Command marks a shell command for use in a sentence. It uses backquotes, because a patch contains
// both other kinds of quotes.
func Command(line Line) string { return "`" + Bare(line) + "`" }

// Plugin is like Command for the kubectl plugin. Its parameters are those of Spell.
func Plugin(arguments constant, names ...string) string {
	return Command(Spell(PluginName+" "+arguments, names...))
}

// markedCommand matches a result of Command. Drivers put other things in backquotes.
var markedCommand = regexp.MustCompile("`kubectl [^`]*`")

// FindCommands returns where each marked command in the text begins and ends, whoever has written it.
func FindCommands(text string) [][]int { return markedCommand.FindAllStringIndex(text, -1) }

var (
	plainWord = regexp.MustCompile(`^[\w@%+=:,./-]+$`)
	// inertText has no character that a POSIX shell, cmd or PowerShell expands in double quotes.
	inertText = regexp.MustCompile(`^[\pL\w @+=:,./~()-]+$`)
)

// Word returns text as one word of a shell command. It prefers double quotes, because cmd has no
// others. Unusual text gets the single quotes of a POSIX shell.
func Word(text string) string {
	switch {
	case plainWord.MatchString(text):
		return text
	case inertText.MatchString(text):
		return `"` + text + `"`
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// AsCalled replaces the name of the plugin in the text with the name by which the program was
// called, unless that is empty.
func AsCalled(text, program string) string {
	return strings.ReplaceAll(text, PluginName+" ", cmp.Or(program, PluginName)+" ")
}

// Plain returns somebody else's text as one line in which nothing is marked as a command.
func Plain(text string) string {
	return strings.Join(strings.Fields(strings.ReplaceAll(text, "`", "'")), " ")
}
