package explain

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
)

// Status says whether an object makes progress. Unlike the Answer, it considers whether a sidecar
// is running, and whether its attempts fail. The values are API.
type Status string

// The statuses of claims and PersistentVolumes.
const (
	// StatusIdle means that the object waits for nothing.
	StatusIdle Status = "idle"
	// StatusInProgress means that a sidecar is running, and nothing is in its way.
	StatusInProgress Status = "inProgress"
	// StatusWaiting means that the deletion of a volume waits for a while, as intended.
	StatusWaiting Status = "waiting"
	// StatusFailing means that the last attempt has failed.
	StatusFailing Status = "failing"
	// StatusBlocked means that the object waits until the cause is removed. That may need no repair,
	// as when a claim has no pod yet.
	StatusBlocked Status = "blocked"
	// StatusUnknown means that the outcome depends on something that cannot be seen.
	StatusUnknown Status = "unknown"
)

// conclude sets the status and the cause where earlier steps have left them empty, and adds the
// notes that depend on the status.
func (x *Explainer) conclude(expl *Explanation) {
	if expl.Status == "" && expl.Cause == "" {
		expl.Status, expl.Cause = x.statusFromChecks(expl)
	} else {
		// An earlier step has found something more specific than the checks, so only fill the gap.
		expl.Status = cmp.Or(expl.Status, StatusBlocked)
		expl.setCauseIfEmpty(expl.firstCause(CheckFailed))
	}

	if expl.Status == StatusInProgress && expl.wait.Stuck(x.clock.Now()) {
		expl.addNotef("It has been waiting since %s, so it counts as stuck: check the sidecar's log.",
			waits.Time(expl.wait.Since))
	}
	if x.hasAssumptions() && expl.Answer != AnswerNothing {
		expl.noteAssumptions(x.Surroundings.Assumed)
	}
}

// statusFromChecks derives the status and its cause from the checks and the last failure.
func (x *Explainer) statusFromChecks(expl *Explanation) (status Status, cause string) {
	failedCause := expl.firstCause(CheckFailed)
	unknownCause := expl.firstCause(CheckUnknown)

	// The real sidecar may accept a request that is refused under the assumed configuration. Such a
	// refusal is certain only if the real sidecar has reported it in an event.
	isConfirmedByEvent := expl.LastFailure != nil && strings.Contains(expl.LastFailure.Message, expl.refusal)
	isUncertainRefusal := expl.Answer == AnswerRefuse && x.hasAssumptions() && !isConfirmedByEvent

	switch {
	case failedCause != "" && !isUncertainRefusal:
		return StatusBlocked, failedCause
	case expl.LastFailure.OfAttempt():
		return StatusFailing, expl.LastFailure.Message
	case failedCause != "":
		return StatusUnknown, "unless the sidecar's configuration differs from the assumed one: " + failedCause
	case unknownCause != "":
		// Not knowing whether a sidecar is running takes precedence over other unknown checks.
		return StatusUnknown, cmp.Or(expl.causeOf("SidecarRunning"), unknownCause)
	default:
		return StatusInProgress, ""
	}
}

// noteAssumptions lists what was assumed about the sidecar's configuration. The short output shows
// the list only if the status is unknown.
func (e *Explanation) noteAssumptions(assumptions []string) {
	note := fmt.Sprintf("The checks and the request assume %s.", strings.Join(assumptions, ", and "))
	if e.Status == StatusUnknown {
		e.addNotef("%s", note)
	} else {
		e.addWideNotef("%s", note)
	}
}

// setStatusFromWait makes the object blocked or failing, with the cause of the wait.
func (e *Explanation) setStatusFromWait(wait waits.Wait) {
	e.Status = StatusBlocked
	if wait.Level == waits.Failing {
		e.Status = StatusFailing
	}
	e.Cause = wait.Cause
	e.needsNoAttentionYet = !wait.Stuck(e.clock.Now())

	// HeldBy names a PersistentVolume whose stuck deletion is the root of the wait.
	if wait.HeldBy != "" {
		e.addNotef("If that deletion never ends, see docs/data-loss.md#a-deletion-never-ends in the manual. "+
			"Next, run %s", hint.Plugin("explain pv/%s", wait.HeldBy))
	}
}

// setCauseIfEmpty sets the cause, unless an earlier step has found one.
func (e *Explanation) setCauseIfEmpty(cause string) {
	if e.Cause == "" {
		e.Cause = cause
	}
}
