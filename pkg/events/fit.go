package events

import (
	"strings"
	"unicode/utf8"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/text"
)

// fit returns a message that is short enough for an event. It never cuts a marked command, because
// somebody would paste what is left. Nor does it cut the text before a command, which has its dangers.
func fit(message string) string {
	if len(message) <= text.MaxEventBytes {
		return text.Cut(message, text.MaxEventBytes)
	}

	message = strings.ToValidUTF8(message, string(utf8.RuneError))
	kept := 0 // That many bytes stay as they are.
	for _, command := range hint.FindCommands(message) {
		start := command[0]
		end := command[1]
		if end > text.MaxEventBytes {
			message = message[:kept] + withoutLastSentence(message[kept:start])
			break
		}
		kept = end
	}
	return strings.Clone(message[:kept]) + text.Cut(message[kept:], text.MaxEventBytes-kept)
}

// withoutLastSentence drops the words that introduce a command.
func withoutLastSentence(passage string) string {
	if end := strings.LastIndex(passage, ". "); end >= 0 {
		return passage[:end]
	}
	return passage
}
