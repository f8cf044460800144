package query

import (
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

// This file decides which of the commands in a text are our advice. A sentence may quote a name, an
// event or a driver's error, and any of these can imitate the backquotes that mark a command.

// RememberCommands must be called before a command reads anything. Without it, no command counts as
// advice, except for those that are harmless anywhere.
func RememberCommands() {
	hint.Remember()

	// The sidecar's events have these commands too. Their placeholders make them fail unless the user
	// chooses an object, so a forged event can't aim them at one.
	hint.Trust(hint.PrintRights(), remedy.ExcludeVolume("VOLUME"))
	remedy.Forget() // It spells its own commands, and its text isn't needed.
}

// isAdvice reports whether a command may be presented as our own.
func isAdvice(command string) bool {
	// Many of the sidecar's events end with this command, which only reads.
	pvName, hasPrefix := strings.CutPrefix(command, hint.PluginName+" explain pv/")
	explainsVolume := hasPrefix && hint.IsName(pvName)
	return explainsVolume || hint.IsSpelled(command)
}

// passage is a part of a text: prose, and the command of ours that follows it.
type passage struct {
	prose string
	// command has no backquotes. It is empty in the last passage of a text, and only there.
	command string
}

// splitAtAdvice splits a text at our commands. Any other marked command stays in the prose.
func splitAtAdvice(text string) []passage {
	var passages []passage
	var prose []string

	// Any part but the first and the last lies between two backquotes. Looking at each of them, and not
	// only at pairs, keeps a stray backquote from hiding our next command.
	parts := strings.Split(text, "`")
	for i, part := range parts {
		isEnclosed := len(prose) > 0 && i < len(parts)-1
		if isEnclosed && strings.HasPrefix(part, "kubectl ") && isAdvice(part) {
			passages = append(passages, passage{prose: strings.Join(prose, "`"), command: part})
			prose = nil
		} else {
			prose = append(prose, part)
		}
	}
	return append(passages, passage{prose: strings.Join(prose, "`")})
}

// HasCommand reports whether the text contains a command of ours that hint.Command has marked.
func HasCommand(text string) bool {
	return len(splitAtAdvice(text)) > 1
}

// unmark puts quotes in place of the backquotes if prose has a marked command, so that this command
// doesn't look like one of ours.
func unmark(prose string) string {
	if !strings.Contains(prose, "`kubectl") {
		return prose
	}
	return strings.ReplaceAll(prose, "`", "'")
}
