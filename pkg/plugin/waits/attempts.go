package waits

import (
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
)

// Attempts is what is known about the sidecar's attempts to provision or delete one volume.
type Attempts struct {
	// Sidecar is the state of the sidecar that is responsible for the volume.
	Sidecar locate.Health
	// Failure is the result of LastFailure. It may be nil.
	Failure *Failure
	// EventsErr is the error from listing the events. If it is set, Failure is unknown.
	EventsErr error
}

// knownProblem returns the wait that results if the sidecar is down or its last attempt has failed.
// found is false if neither is known to be the case.
func (a Attempts) knownProblem() (_ Wait, found bool) {
	switch {
	case a.Sidecar.Reason == ReasonNodeCleanup:
		// The sidecar is gone with its node, but the cleanup ends this wait without anybody's help.
		return newWait(Transient, a.Sidecar.Reason, a.Sidecar.Cause), true
	case a.Sidecar.State == locate.Down:
		return newWait(Blocked, a.Sidecar.Reason, a.Sidecar.Cause), true
	case a.Failure.OfAttempt():
		return newWait(Failing, a.Failure.Reason, a.Failure.Message), true
	}
	return Wait{}, false
}

// waitForSidecar returns the wait of an object for which the sidecar has to take the next step.
func (a Attempts) waitForSidecar() Wait {
	if problem, found := a.knownProblem(); found {
		return problem
	}

	switch {
	case a.EventsErr != nil:
		return newWait(Unknown, ReasonUnknown, Unreadable("list events", a.EventsErr))
	case a.Sidecar.State == locate.Unknown:
		return newWait(Unknown, ReasonUnknown, a.Sidecar.Cause)
	}
	return newWait(Transient, "InProgress", "the sidecar is active, and no failure is recorded")
}
