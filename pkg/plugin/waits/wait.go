package waits

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

// Level says whether a wait needs attention.
type Level int

// The levels, in ascending order of severity.
const (
	// Intended means that the wait is by design, however long it takes.
	Intended Level = iota
	// Transient means that the wait should end soon by itself.
	Transient
	// Unknown means that the cause cannot be determined.
	Unknown
	// Failing means that the last attempt has failed.
	Failing
	// Blocked means that somebody has to remove the cause.
	Blocked
)

// Wait describes why an object is waiting. The zero value means that no wait was found.
type Wait struct {
	// Level says whether the wait needs attention; see Stuck.
	Level Level
	// Reason names the kind of cause, in CamelCase. The commands print it, so the values are API.
	Reason string
	// Cause explains the wait to the user.
	Cause string
	// Detail continues Cause in an answer about a single object. It is usually empty.
	Detail string
	// Since is when the wait began.
	Since time.Time
	// HeldBy names the PersistentVolume whose stuck deletion is the root cause, or is empty.
	HeldBy string
	// LacksSpace means that the published capacity has no room for the PVC.
	LacksSpace bool
	// AdvisesOnData means that Cause ends with advice on which the PVC's data may depend.
	AdvisesOnData bool
}

// ReasonUnknown is the Reason of a wait whose cause cannot be determined.
const ReasonUnknown = "Unknown"

// NeedsWholeCause reports whether the cause must not be shortened. Shortening could drop a warning
// about the data, the zone that a pod needs, or the remedy.
func (w Wait) NeedsWholeCause() bool {
	switch w.Reason {
	case ReasonVolumesConflict, ReasonNoNodeForVolume, ReasonNodeCleanup,
		reasonNodeGone, reasonTerminating, reasonLost, reasonOrphaned, ReasonShielded:
		return true
	}
	return w.AdvisesOnData
}

// withAdviceOnData returns a copy of the wait whose cause ends with the advice, unless that is empty.
func (w Wait) withAdviceOnData(advice string) Wait {
	if advice != "" {
		w.Cause += ". " + advice
		w.AdvisesOnData = true
	}
	return w
}

// stuckAfter is how long a wait that should end by itself may last before it counts as stuck.
const stuckAfter = 5 * time.Minute

// Stuck reports whether the wait needs attention. A Failing or Blocked wait does so at once, a
// Transient or Unknown wait after five minutes, and an Intended wait never.
func (w Wait) Stuck(now time.Time) bool {
	isOverdue := w.Level > Intended && now.Sub(w.Since) >= stuckAfter
	return w.Level >= Failing || isOverdue
}

// notBefore returns a copy of the wait that begins no earlier than any of the given times.
func (w Wait) notBefore(times ...time.Time) Wait {
	w.Since = latest(append(times, w.Since)...)
	return w
}

func newWait(level Level, reason, cause string) Wait {
	return Wait{Level: level, Reason: reason, Cause: cause}
}

func newWaitf(level Level, reason, format string, args ...any) Wait {
	return newWait(level, reason, fmt.Sprintf(format, args...))
}

// mergeWaits returns the most severe of the waits, or the oldest among equally severe ones, with a
// Cause that lists the causes of all. It returns the zero value if there are no waits.
func mergeWaits(all []Wait) Wait {
	if len(all) == 0 {
		return Wait{}
	}

	merged := slices.MaxFunc(all, func(a, b Wait) int {
		return cmp.Or(cmp.Compare(a.Level, b.Level), b.Since.Compare(a.Since))
	})
	var causes []string
	for _, w := range all {
		causes = append(causes, w.Cause)
	}
	merged.Cause = Enumerate(causes, "; ")
	return merged
}

// latest returns the latest of the times. It needs at least one.
func latest(times ...time.Time) time.Time {
	return slices.MaxFunc(times, time.Time.Compare)
}

// timeOrZero converts an optional timestamp. A missing timestamp becomes the zero time.
func timeOrZero(t *metav1.Time) time.Time {
	return ptr.Deref(t, metav1.Time{}).Time
}
