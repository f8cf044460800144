package waits

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
)

// Quote prepares the message of another component for use within a sentence.
func Quote(message string) string { return strings.TrimSuffix(hint.Plain(message), ".") }

// QuoteEvent returns the reason, age and message of an event.
func QuoteEvent(event *corev1.Event, now time.Time) string {
	return fmt.Sprintf("%s (%s ago): %s", Quote(event.Reason), duration.HumanDuration(max(0, now.Sub(lastSeen(event)))), Quote(event.Message))
}

// clauses joins the parts that aren't empty.
func clauses(parts ...string) string {
	return strings.Join(filter(parts, func(part string) bool { return part != "" }), "; ")
}

// mentions reports whether the message has the name as a word of its own.
func mentions(message, name string) bool {
	return slices.Contains(word.FindAllString(message, -1), name)
}

var (
	word  = regexp.MustCompile(`[\w.-]*\w`)
	digit = regexp.MustCompile(`\d`)
	// instance matches the name of an object, and a time. Many causes are quoted from events, so
	// only their text is known.
	instance = regexp.MustCompile(`\b(pod|node|Lease|VolumeAttachment|PersistentVolume|clone|pending PVC) [^\s,;:)]+|\d{4}-\d\d-\d\dT[\d:.]+Z|\w+ ago\b`)
)

// Pattern returns a cause without what differs between objects with the same trouble: their names,
// times, and IDs such as those of requests.
func Pattern(text string, own []string) string {
	const digitsOfID = 4
	text = preamble.ReplaceAllString(text, "") // Only the other PVCs of a pod quote it.
	return word.ReplaceAllStringFunc(instance.ReplaceAllString(text, "$1"), func(w string) string {
		digits := len(digit.FindAllStringIndex(w, -1))
		if digits >= digitsOfID || digits == len(w) || slices.Contains(own, w) {
			return ""
		}
		return w
	})
}
