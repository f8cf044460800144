package status

import (
	"cmp"
	"regexp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
)

// waiter is an object that waits.
type waiter struct {
	waits.Wait
	// name is that in the report. next has the arguments of the command that tells more.
	name, next string
	// words are its own names, which tell nothing about its cause.
	words []string
	// claim is nil unless the object is a PVC.
	claim *corev1.PersistentVolumeClaim
}

// group returns the objects by cause: stuck ones first, then the most frequent.
func group(all []waiter, incomplete bool, now time.Time) waiting {
	type key struct {
		reason, pattern string
		stuck           bool
	}
	slices.SortFunc(all, func(a, b waiter) int { return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.name, b.name)) })
	w, index := waiting{Count: len(all), Incomplete: incomplete}, map[key]int{}
	for _, one := range all {
		age := max(0, now.Sub(one.Since))
		k := key{one.Reason, pattern(one.Cause, one.words), one.Stuck(now)}
		if _, known := index[k]; !known {
			index[k] = len(w.Causes)
			w.Causes = append(w.Causes, cause{
				Reason: one.Reason, Cause: one.Cause, Stuck: k.stuck, Oldest: one.name, OldestSeconds: int64(age / time.Second), next: one.next,
			})
		}
		w.Causes[index[k]].Count++
		if k.stuck {
			w.Stuck++
		}
	}
	slices.SortStableFunc(w.Causes, func(a, b cause) int { return cmp.Or(stuckFirst(a.Stuck, b.Stuck), b.Count-a.Count) })
	return w
}

func stuckFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

var (
	word  = regexp.MustCompile(`[\w.-]*\w`)
	digit = regexp.MustCompile(`\d`)
	// instance matches the name of an object, and a time. Many causes are quoted from events, so only their text is known.
	instance = regexp.MustCompile(`\b(pod|node|Lease|VolumeAttachment|PersistentVolume|clone|pending PVC) [^\s,;:)]+|\d{4}-\d\d-\d\dT[\d:.]+Z`)
)

// pattern returns a cause without what differs between objects with the same trouble: their names, times, and IDs such
// as those of requests.
func pattern(text string, own []string) string {
	const digitsOfID = 4
	return word.ReplaceAllStringFunc(instance.ReplaceAllString(text, "$1"), func(w string) string {
		digits := len(digit.FindAllStringIndex(w, -1))
		if digits >= digitsOfID || digits == len(w) || slices.Contains(own, w) {
			return ""
		}
		return w
	})
}
