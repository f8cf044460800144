package events

import (
	"strings"
	"unicode/utf8"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/text"
)

// fit shortens a message to the size limit of an event. It never cuts through a suggested kubectl
// command in backquotes, because somebody would paste what is left. Nor does it cut the text before
// a command that it keeps, because that text warns of the command's dangers.
func fit(message string) string {
	if len(message) <= text.MaxEventBytes {
		return text.Cut(message, text.MaxEventBytes)
	}

	message = strings.ToValidUTF8(message, string(utf8.RuneError))
	kept := 0 // This is the length of the prefix that must not be cut.
	for _, command := range hint.FindCommands(message) {
		start := command[0]
		end := command[1]
		if end > text.MaxEventBytes {
			// This command doesn't fit, so drop it with its introduction and all that follows.
			message = message[:kept] + withoutLastSentence(message[kept:start])
			break
		}
		kept = end
	}
	return strings.Clone(message[:kept]) + text.Cut(message[kept:], text.MaxEventBytes-kept)
}

// withoutLastSentence drops the last sentence of a passage, which introduces the command after it.
func withoutLastSentence(passage string) string {
	if end := strings.LastIndex(passage, ". "); end >= 0 {
		return passage[:end]
	}
	return passage
}
