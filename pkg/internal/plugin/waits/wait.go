package waits

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
)

// Level is whether a wait needs attention.
type Level int

// The levels, from the most harmless.
const (
	// Intended: the wait is as designed, however long it takes.
	Intended Level = iota
	// Transient: the wait should end soon by itself.
	Transient
	// Unknown: the cause cannot be seen.
	Unknown
	// Failing: the last attempt has failed.
	Failing
	// Blocked: somebody has to remove the cause.
	Blocked
)

// Wait is why an object waits.
type Wait struct {
	Level Level
	// Reason names the kind of cause, in CamelCase. The values are API.
	Reason string
	Cause  string
	// Detail continues Cause in an answer about a single object. It is usually empty.
	Detail string
	// Since is when the wait began.
	Since time.Time
	// HeldBy names the PersistentVolume whose stuck deletion is the root of the wait, "" for none.
	HeldBy string
	// LacksSpace means that the published capacity has no room for the PVC.
	LacksSpace bool
}

// ReasonUnknown is the Reason of a wait whose cause cannot be seen.
const ReasonUnknown = "Unknown"

// NeedsWholeCause reports whether the cause of such a wait must not be shortened. It could lose what
// it says about the data, the zone that a pod needs, or the way out.
func NeedsWholeCause(reason string) bool {
	return slices.Contains([]string{
		ReasonVolumesConflict, ReasonNoNodeForVolume, ReasonNodeCleanup, reasonNodeGone, reasonTerminating, reasonLost, reasonOrphaned,
	}, reason)
}

// patience is how long a wait may take that should end by itself.
const patience = 5 * time.Minute

// Stuck reports whether the wait needs attention.
func (w Wait) Stuck(now time.Time) bool {
	overdue := w.Level > Intended && now.Sub(w.Since) >= patience
	return w.Level >= Failing || overdue
}

// notBefore returns the wait with the latest of its start and these times as its start.
func (w Wait) notBefore(times ...time.Time) Wait {
	w.Since = slices.MaxFunc(append(times, w.Since), time.Time.Compare)
	return w
}

func timeOf(t *metav1.Time) time.Time { return ptr.Deref(t, metav1.Time{}).Time }

func wait(level Level, reason, cause string) Wait {
	return Wait{Level: level, Reason: reason, Cause: cause}
}

func waitf(level Level, reason, format string, args ...any) Wait {
	return wait(level, reason, fmt.Sprintf(format, args...))
}

// join returns the gravest and oldest wait with the causes of all, or the zero value for none.
func join(all []Wait) Wait {
	if len(all) == 0 {
		return Wait{}
	}
	joined := slices.MaxFunc(all, func(a, b Wait) int { return cmp.Or(int(a.Level-b.Level), b.Since.Compare(a.Since)) })
	var causes []string
	for _, w := range all {
		causes = append(causes, w.Cause)
	}
	joined.Cause = Enumerate(causes, "; ")
	return joined
}

// Attempts is what is known about the work of a sidecar on an object.
type Attempts struct {
	Sidecar locate.Health
	// Failure is the result of LastFailure. With EventsErr it is unknown.
	Failure   *Failure
	EventsErr error
}

// trouble returns what is wrong with the attempts, false for nothing that is known.
func (a Attempts) trouble() (Wait, bool) {
	if a.Sidecar.Reason == ReasonNodeCleanup {
		return wait(Transient, a.Sidecar.Reason, a.Sidecar.Cause), true
	}
	if a.Sidecar.State == locate.Down {
		return wait(Blocked, a.Sidecar.Reason, a.Sidecar.Cause), true
	}
	if a.Failure.OfAttempt() {
		return wait(Failing, a.Failure.Reason, a.Failure.Message), true
	}
	return Wait{}, false
}

// outlook returns the wait of an object that is the sidecar's turn.
func (a Attempts) outlook() Wait {
	switch w, troubled := a.trouble(); {
	case troubled:
		return w
	case a.EventsErr != nil:
		return wait(Unknown, ReasonUnknown, Unreadable("list events", a.EventsErr))
	case a.Sidecar.State == locate.Unknown:
		return wait(Unknown, ReasonUnknown, a.Sidecar.Cause)
	}
	return wait(Transient, "InProgress", "the sidecar is active, and no failure is recorded")
}

// Unreadable returns the cause of an object that cannot be read: which right is missing, or err.
func Unreadable(verb string, err error) string {
	if apierrors.IsForbidden(err) {
		return "insufficient permissions to " + verb + ": ask for the ClusterRole of explain-rights.yaml"
	}
	return err.Error()
}

// Unknowns returns sentences about the lists that have failed. All that were refused share one.
func Unknowns(err error) []string {
	var sentences, refused []string
	var refusal error
	for _, one := range Leaves(err) {
		if failed, ok := errors.AsType[*locate.ListError](one); ok && apierrors.IsForbidden(one) {
			refused = append(refused, failed.Resource)
			refusal = one
		} else {
			sentences = append(sentences, one.Error())
		}
	}
	if refusal != nil {
		sentences = append(sentences, Unreadable(fmt.Sprintf("list all %s", strings.Join(slices.Compact(refused), ", ")), refusal))
	}
	return sentences
}

// Leaves undoes errors.Join.
func Leaves(err error) (all []error) {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, part := range joined.Unwrap() {
			all = append(all, Leaves(part)...)
		}
	} else if err != nil {
		all = append(all, err)
	}
	return all
}

// Enumerate joins the first few items in sorted order, and counts the others.
func Enumerate(items []string, separator string) string {
	const shown = 3
	items = slices.Sorted(slices.Values(items))
	if len(items) > shown {
		items = append(items[:shown], fmt.Sprintf("and %d more", len(items)-shown))
	}
	return strings.Join(items, separator)
}
