package events

import (
	"strings"
	"unicode/utf8"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/text"
)

// fitMessage shortens a message to the size limit of an event. Some messages suggest a kubectl command
// in backquotes. fitMessage never cuts through such a command, because somebody would paste what is
// left. If it keeps a command, it also keeps the text before it, which warns of the dangers.
func fitMessage(message string) string {
	if len(message) <= text.MaxEventBytes {
		return text.Cut(message, text.MaxEventBytes) // Cut also replaces invalid UTF-8.
	}

	message = strings.ToValidUTF8(message, string(utf8.RuneError))
	protectedLen := 0 // This is the length of the prefix that must not be cut.
	for _, command := range hint.FindCommands(message) {
		start := command[0]
		end := command[1]
		if end > text.MaxEventBytes {
			// This command doesn't fit, so drop it with its introduction and all that follows.
			message = message[:protectedLen] + withoutLastSentence(message[protectedLen:start])
			break
		}
		protectedLen = end
	}
	return strings.Clone(message[:protectedLen]) + text.Cut(message[protectedLen:], text.MaxEventBytes-protectedLen)
}

// withoutLastSentence drops the last sentence of a passage, which introduces the command after it.
func withoutLastSentence(passage string) string {
	earlier, _, _ := strings.CutLast(passage, ". ")
	return earlier
}
