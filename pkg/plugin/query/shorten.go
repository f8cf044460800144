package query

import (
	"regexp"
	"slices"
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/text"
)

// This file shortens the message of an error or an event to one line of limited length.

// boilerplate matches phrases that say nothing about the cause: those with which the errors of this
// program and of external-provisioner begin, and the scheduler's closing remarks about preemption.
var boilerplate = regexp.MustCompile(hint.TopologyError +
	`|` + hint.SourceError + ` Type \S+ by Name \S+: ` +
	`|\. (no new claims to deallocate, )?preemption: [^;]*`)

// Shorten returns a message as one line of at most about limit bytes. A longer message loses words
// in its middle, because it begins with what failed and ends with the cause. It also loses the
// commands that it suggests, because the conditions for running them may be among the lost words.
func Shorten(message string, limit int) string {
	message = boilerplate.ReplaceAllString(OneLine(message), "")
	if len(message) > limit && len(hint.FindCommands(message)) > 0 {
		// An event has no field for its cause, but gives the cause in its first sentence.
		message, _, _ = strings.Cut(message, ". ")
	}
	if len(message) <= limit {
		return message
	}

	words := splitWords(message)
	if len(words) == 1 && !strings.Contains(message, " ") {
		// Some languages are written without spaces.
		return text.Cut(message, limit)
	}

	reversed := slices.Clone(words)
	slices.Reverse(reversed)
	head := words[:countFittingWords(words, limit/2)]
	tail := words[len(words)-countFittingWords(reversed, limit/2):]
	return strings.Join(slices.Concat(head, []string{"..."}, tail), " ")
}

// countFittingWords returns how many of the first words fit into room bytes, each followed by a
// space. It stops at the first command.
func countFittingWords(words []string, room int) int {
	for i, word := range words {
		isCommand := strings.Contains(word, " ")
		if isCommand || len(word) >= room {
			return i
		}
		room -= len(word) + 1
	}
	return len(words)
}
