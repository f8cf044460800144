package explain

import (
	"cmp"
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
)

// Status is how an object fares. Unlike the Answer it considers whether a sidecar runs, and its failures. The values
// are API.
type Status string

// The statuses of claims and PersistentVolumes.
const (
	// StatusIdle: the object waits for nothing.
	StatusIdle Status = "idle"
	// StatusInProgress: a sidecar runs, and nothing is in its way.
	StatusInProgress Status = "inProgress"
	// StatusWaiting: the deletion of a volume waits for a time, as intended.
	StatusWaiting Status = "waiting"
	// StatusFailing: the last attempt has failed.
	StatusFailing Status = "failing"
	// StatusBlocked: the object waits until the cause is removed. That may need no repair, as when a claim has no pod yet.
	StatusBlocked Status = "blocked"
	// StatusUnknown: the outcome depends on something that cannot be seen.
	StatusUnknown Status = "unknown"
)

// observeSidecar adds whether a sidecar and its driver are there to act on the answer. record is the operation of the
// object, nil for none.
func (x *Explainer) observeSidecar(e *Explanation, h locate.Health, record *operations.Record) {
	s := x.Surroundings
	if s == nil || e.Answer == AnswerNothing {
		return
	}
	if s.DriverErr != nil {
		e.Answer, e.Cause = AnswerNoDriver, cmp.Or(e.Cause, "the driver is not connected: "+s.DriverErr.Error())
		e.addObserved("DriverConnected", "the driver is connected", CheckFailed, s.DriverErr.Error())
		e.doubt("DriverCapable", "the driver cannot be asked for its capabilities")
	}
	e.addObserved("SidecarRunning", "a sidecar of the driver is active", results[h.State], h.Cause)
	if h.Kubectl != "" {
		e.tellf("Next, run %s", hint.Command("kubectl "+h.Kubectl))
	} else if h.Check != "" {
		e.tellf("To list all missing permissions, run %s", hint.Plugin(h.Check))
	}
	switch {
	case h.State == locate.Down:
		e.Cause = cmp.Or(e.Cause, h.Cause)
	case s.Pod != "":
		e.tellf("The sidecar runs in pod %s.", s.Pod)
	case record != nil && record.Held(x.clock.Now()):
		e.tellf("The sidecar that holds the operation is %s.", *record.Lease.Spec.HolderIdentity)
	}
	if len(s.Assumed) > 0 {
		e.doubt("DriverCapable", "the driver was not asked for its capabilities: to list them, run check -o wide in the "+
			"sidecar's container, and then pass --driver, --capabilities and the sidecar's arguments to explain")
	}
}

// health returns the state of the sidecar that serves the node. The Lease of an operation tells that for any node.
func (x *Explainer) health(node string, record *operations.Record) locate.Health {
	s := x.Surroundings
	if s == nil {
		return locate.Health{State: locate.Active}
	}
	h := locate.Health{State: states[s.Running], Cause: s.Cause}
	if s.health != nil {
		h = s.health(node)
	}
	switch {
	case record == nil, h.State == locate.Down:
	case record.Held(x.clock.Now()):
		h.State, h.Cause = locate.Active, ""
	case h.State == locate.Unknown, record.Operation.Node != x.Reader.Node:
		h.State, h.Cause = locate.Down, "no sidecar is working on its operation in "+waits.Where(*record)
	}
	return h
}

var (
	results = map[locate.State]Result{locate.Active: CheckPassed, locate.Unknown: CheckUnknown, locate.Down: CheckFailed}
	states  = map[Result]locate.State{CheckPassed: locate.Active, CheckUnknown: locate.Unknown, CheckFailed: locate.Down}
)

// adopt makes a wait the status and the cause.
func (e *Explanation) adopt(w waits.Wait) {
	e.Status, e.Cause, e.patient = StatusBlocked, w.Cause, !w.Stuck(e.clock.Now())
	if w.Level == waits.Failing {
		e.Status = StatusFailing
	}
	if w.HeldBy != "" {
		e.tellf("If that deletion never ends, see docs/data-loss.md#a-deletion-never-ends in the manual. Next, run %s", hint.Plugin("explain pv/"+w.HeldBy))
	}
}

// conclude sets the status and the cause, as far as an observation has not.
func (x *Explainer) conclude(e *Explanation) {
	failed, unknown := e.firstCause(CheckFailed), e.firstCause(CheckUnknown)
	assumed := x.Surroundings != nil && len(x.Surroundings.Assumed) > 0
	confirmed := e.LastFailure != nil && strings.Contains(e.LastFailure.Message, failed)
	switch {
	case e.Status != "", e.Cause != "":
		e.Status, e.Cause = cmp.Or(e.Status, StatusBlocked), cmp.Or(e.Cause, failed)
	// The real sidecar may accept what one with the assumed configuration refuses.
	case failed != "" && (e.Answer != AnswerRefuse || !assumed || confirmed):
		e.Status, e.Cause = StatusBlocked, failed
	case e.LastFailure.ofAttempt():
		e.Status, e.Cause = StatusFailing, e.LastFailure.Message
	case failed != "":
		e.Status, e.Cause = StatusUnknown, "unless the sidecar's configuration differs from the assumed one: "+failed
	case unknown != "":
		e.Status, e.Cause = StatusUnknown, cmp.Or(e.causeOf("SidecarRunning"), unknown)
	default:
		e.Status = StatusInProgress
	}
	if e.Status == StatusInProgress && e.wait.Stuck(x.clock.Now()) {
		e.tellf("It has been waiting since %s, so it counts as stuck: check the sidecar's log.", waits.Time(e.wait.Since))
	}
	note := e.notef
	if e.Status == StatusUnknown {
		note = e.tellf
	}
	if assumed && e.Answer != AnswerNothing {
		note("The checks and the request assume %s.", strings.Join(x.Surroundings.Assumed, ", and "))
	}
}

// causeOf returns the cause of the check of that type, "" for none.
func (e *Explanation) causeOf(checkType string) string {
	for _, check := range e.Checks {
		if check.Type == checkType {
			return check.Cause
		}
	}
	return ""
}
