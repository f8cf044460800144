package waits

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
)

// This file has the helpers that build and compare the text of causes.

// Quote prepares the message of another component for use within a sentence.
func Quote(message string) string {
	return strings.TrimSuffix(hint.Plain(message), ".")
}

// QuoteEvent returns the reason, age and message of an event.
func QuoteEvent(event *corev1.Event, now time.Time) string {
	age := duration.HumanDuration(max(0, now.Sub(lastSeen(event))))
	return fmt.Sprintf("%s (%s ago): %s", Quote(event.Reason), age, Quote(event.Message))
}

// Time formats the time at which a wait ends.
func Time(t time.Time) string {
	return t.UTC().Format(time.RFC3339)
}

// Enumerate joins the first three items in sorted order, and counts the others.
func Enumerate(items []string, separator string) string {
	const shown = 3
	items = slices.Sorted(slices.Values(items))
	if len(items) > shown {
		items = append(items[:shown], fmt.Sprintf("and %d more", len(items)-shown))
	}
	return strings.Join(items, separator)
}

// joinClauses joins the parts that aren't empty with semicolons.
func joinClauses(parts ...string) string {
	return strings.Join(lists.Filter(parts, func(part string) bool { return part != "" }), "; ")
}

var (
	// wordRegexp matches a word or the name of an object, without a final period or hyphen.
	wordRegexp  = regexp.MustCompile(`[\w.-]*\w`)
	digitRegexp = regexp.MustCompile(`\d`)
	// nameOrTimeRegexp matches a kind followed by an object's name, a timestamp, or an age. Its group
	// captures the kind. Many causes are quoted from events, so only their text is known.
	nameOrTimeRegexp = regexp.MustCompile(
		`\b(pod|node|Lease|VolumeAttachment|PersistentVolume|clone|pending PVC) [^\s,;:)]+` +
			`|\d{4}-\d\d-\d\dT[\d:.]+Z` +
			`|\w+ ago\b`)
)

// mentions reports whether the message contains the name as a whole word.
func mentions(message, name string) bool {
	return slices.Contains(wordRegexp.FindAllString(message, -1), name)
}

// Pattern reduces a cause to a key by which objects with the same problem can be grouped. It removes
// what differs between such objects: names, times, and IDs such as those of requests. ownNames are
// further words to remove.
func Pattern(text string, ownNames []string) string {
	// A Warning about one volume keeps this prefix only in the causes of the pod's other PVCs.
	text = volumeErrorPrefix.ReplaceAllString(text, "")
	text = nameOrTimeRegexp.ReplaceAllString(text, "$1")

	return wordRegexp.ReplaceAllStringFunc(text, func(word string) string {
		if isNumberOrID(word) || slices.Contains(ownNames, word) {
			return ""
		}
		return word
	})
}

// isNumberOrID reports whether the word has only digits, or so many that it is probably an ID.
func isNumberOrID(word string) bool {
	const minDigitsOfID = 4
	digits := len(digitRegexp.FindAllStringIndex(word, -1))
	return digits >= minDigitsOfID || digits == len(word)
}
