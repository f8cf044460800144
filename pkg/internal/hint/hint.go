// Package hint formats the shell commands that events, errors and the plugin suggest. They are all marked in the same way,
// so that the plugin can find them in a message and print each on a line of its own. It also has the advice
// that the plugin must recognize in an event.
package hint

import (
	"cmp"
	"regexp"
	"strings"
)

// PluginName is how the manual runs the kubectl plugin.
const PluginName = "kubectl csi-provisioner"

// Command marks a shell command for use in a sentence. It uses backquotes, because a patch contains both other kinds of quotes.
func Command(command string) string { return "`" + command + "`" }

// Plugin is like Command for the kubectl plugin with the given arguments.
func Plugin(arguments string) string { return Command(PluginName + " " + arguments) }

var markedCommand = regexp.MustCompile(MarkedCommand)

// MarkedCommand is the pattern of a result of Command. Its group is the command itself. Drivers put
// other things in backquotes.
const MarkedCommand = "`(kubectl [^`]*)`"

// FindCommands returns where each marked command in the text begins and ends.
func FindCommands(text string) [][]int { return markedCommand.FindAllStringIndex(text, -1) }

var plainWord = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

// Word returns text as one word of a shell command.
func Word(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// AsCalled replaces the name of the plugin in the text with the name by which the program was called, unless that is empty.
func AsCalled(text, program string) string {
	return strings.ReplaceAll(text, PluginName+" ", cmp.Or(program, PluginName)+" ")
}

// Plain returns somebody else's text as one line in which nothing is marked as a command.
func Plain(text string) string {
	return strings.Join(strings.Fields(strings.ReplaceAll(text, "`", "'")), " ")
}
