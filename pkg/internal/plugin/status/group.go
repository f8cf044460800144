package status

import (
	"cmp"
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
		k := key{one.Reason, waits.Pattern(one.Cause, one.words), one.Stuck(now)}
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
