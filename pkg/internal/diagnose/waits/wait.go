package waits

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// Level is whether a wait needs attention.
type Level int

// The levels, from the most harmless.
const (
	// Intended: the wait is as designed, however long it takes.
	Intended Level = iota
	// Passing: the wait should end soon by itself.
	Passing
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
}

// ReasonUnknown is the Reason of a wait whose cause cannot be seen.
const ReasonUnknown = "Unknown"

// patience is how long a wait may take that should end by itself.
const patience = 5 * time.Minute

// Stuck reports whether a wait that has taken so long needs attention.
func (w Wait) Stuck(age time.Duration) bool {
	return w.Level >= Failing || w.Level > Intended && age >= patience
}

func waitf(level Level, reason, format string, args ...any) Wait {
	return Wait{Level: level, Reason: reason, Cause: fmt.Sprintf(format, args...)}
}

// join returns the gravest of at least one wait, with the causes of all.
func join(all []Wait) Wait {
	joined := slices.MaxFunc(all, func(a, b Wait) int { return int(a.Level - b.Level) })
	var causes []string
	for _, w := range all {
		causes = append(causes, w.Cause)
	}
	joined.Cause = Enumerate(causes, "; ")
	return joined
}

// Attempts is what is known about the work of a sidecar on an object.
type Attempts struct {
	// Sidecar is Blocked if none works, Unknown if that cannot be seen, and else the zero value.
	Sidecar Wait
	// Failure is nil if the object has no Warning event, or if EventsErr is set.
	Failure   *Failure
	EventsErr error
}

// trouble returns what is wrong with the attempts, false for nothing that is known.
func (a Attempts) trouble() (Wait, bool) {
	if a.Sidecar.Level == Blocked {
		return a.Sidecar, true
	}
	if a.Failure.OfAttempt() {
		return Wait{Failing, a.Failure.Reason, a.Failure.Message}, true
	}
	return Wait{}, false
}

// outlook returns the wait of an object that is the sidecar's turn.
func (a Attempts) outlook() Wait {
	switch w, troubled := a.trouble(); {
	case troubled:
		return w
	case a.Sidecar.Level == Unknown:
		return a.Sidecar
	case a.EventsErr != nil:
		return Wait{Unknown, ReasonUnknown, Unreadable("list events", a.EventsErr)}
	}
	return Wait{Passing, "InProgress", "the sidecar is active, and no failure is recorded"}
}

// Failure is a Warning event.
type Failure struct {
	Reason, Message string
	Count           int32
	Last            time.Time
}

// Newer returns the failure that tells more about an object: f, which may be nil, or that of its Warning event. It
// prefers failed attempts, then the later one.
func (f *Failure) Newer(event *corev1.Event) *Failure {
	last, count := event.LastTimestamp.Time, event.Count
	if event.Series != nil {
		last, count = event.Series.LastObservedTime.Time, event.Series.Count
	}
	if last.IsZero() {
		last = event.EventTime.Time
	}
	other := &Failure{Reason: event.Reason, Message: event.Message, Count: max(1, count), Last: last}
	if f == nil || other.OfAttempt() && !f.OfAttempt() || other.OfAttempt() == f.OfAttempt() && last.After(f.Last) {
		return other
	}
	return f
}

// OfAttempt reports whether the warning is about a failed attempt. Those about the record of an operation are not.
func (f *Failure) OfAttempt() bool { return f != nil && !strings.HasPrefix(f.Reason, "Operation") }

// Unreadable returns the cause of an object that cannot be read: which right is missing, or err.
func Unreadable(verb string, err error) string {
	if apierrors.IsForbidden(err) {
		return "insufficient permissions to " + verb + ": ask for the ClusterRole of explain-rights.yaml"
	}
	return err.Error()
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
