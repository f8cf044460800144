package manual

import (
	"regexp"
	"strings"
)

var suggestedCommand = regexp.MustCompile(`(?m)^ +(kubectl .*)$`)

// Suggested returns the commands in the output of the plugin.
func Suggested(output string) (commands []string) {
	for _, match := range suggestedCommand.FindAllStringSubmatch(output, -1) {
		commands = append(commands, match[1])
	}
	return commands
}

// Obey runs a command of the plugin, and then each command that it prints, unchanged, as a trusting user would. It returns
// all output as one line. Only the plugin may fail, because it exits with 1 while a rescue is unfinished.
func (ws *Workstation) Obey(command string) string {
	ws.t.Helper()
	const maxDepth = 5
	return strings.Join(strings.Fields(ws.obey(command, maxDepth)), " ")
}

func (ws *Workstation) obey(command string, depth int) string {
	ws.t.Helper()
	if depth == 0 {
		ws.t.Fatalf("the advice goes in circles at %q", command)
	}
	code, output := ws.Try(command)
	if unfinished := code == 1 && strings.HasPrefix(command, "kubectl csi-provisioner "); code != 0 && !unfinished {
		ws.t.Fatalf("exit code %d", code)
	}
	all := []string{output}
	for _, next := range Suggested(output) {
		// That patch is only for a user who recognizes one of the listed volumes, which may be anybody's.
		if strings.HasPrefix(next, "kubectl patch pv VOLUME ") {
			continue
		}
		all = append(all, ws.obey(next, depth-1))
	}
	return strings.Join(all, "")
}
