package explain

import (
	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
)

// This file adds to an explanation whether a sidecar and its driver are there to act on the answer.

// resultOfState converts the state of a sidecar to the result of the check SidecarRunning.
var resultOfState = map[locate.State]Result{
	locate.Active:  CheckPassed,
	locate.Unknown: CheckUnknown,
	locate.Down:    CheckFailed,
}

// stateOfResult is the inverse of resultOfState.
var stateOfResult = map[Result]locate.State{
	CheckPassed:  locate.Active,
	CheckUnknown: locate.Unknown,
	CheckFailed:  locate.Down,
}

// sidecarHealth returns the state of the sidecar that serves the node. record is the object's
// recorded CreateVolume operation, or nil. Its Lease shows whether a sidecar is at work, whichever
// node that sidecar runs on.
func (x *Explainer) sidecarHealth(node string, record *operations.Record) locate.Health {
	surroundings := x.Surroundings
	if surroundings == nil { // A sidecar is then assumed to be running.
		return locate.Health{State: locate.Active}
	}

	health := locate.Health{State: stateOfResult[surroundings.Running], Cause: surroundings.Cause}
	if surroundings.podHealth != nil {
		health = surroundings.podHealth(node)
	}
	if record == nil || health.State == locate.Down {
		return health
	}

	isOtherNode := record.Operation.Node != x.Reader.Node
	switch {
	case record.Held():
		// Only a running sidecar renews the Lease.
		health.State = locate.Active
		health.Cause = ""
	case health.State == locate.Unknown || isOtherNode:
		// Nobody renews the Lease, and no active sidecar is known that would take it over.
		health.State = locate.Down
		health.Cause = "no sidecar is working on its operation in " + waits.Where(*record)
	}
	return health
}

// observeSidecar adds the checks that the driver is connected and that a sidecar is running. record
// is the object's recorded CreateVolume operation, or nil.
func (x *Explainer) observeSidecar(expl *Explanation, health locate.Health, record *operations.Record) {
	surroundings := x.Surroundings
	if surroundings == nil || expl.Answer == AnswerNothing {
		return
	}

	if surroundings.DriverErr != nil {
		expl.Answer = AnswerNoDriver
		expl.setCauseIfEmpty("the driver is not connected: " + surroundings.DriverErr.Error())
		expl.addClusterCheck("DriverConnected", "the driver is connected", CheckFailed, surroundings.DriverErr.Error())
		expl.downgradeToUnknown("DriverCapable", "the driver cannot be asked for its capabilities")
	}

	expl.addClusterCheck("SidecarRunning", "a sidecar of the driver is active",
		resultOfState[health.State], health.Cause)
	if !health.Kubectl.IsZero() {
		expl.addNotef("Next, run %s", hint.Command(health.Kubectl))
	} else if !health.Check.IsZero() {
		expl.addNotef("To list all missing permissions, run %s", hint.Command(health.Check))
	}

	switch {
	case health.State == locate.Down:
		expl.setCauseIfEmpty(health.Cause)
	case surroundings.Pod != "":
		expl.addNotef("The sidecar runs in pod %s.", surroundings.Pod)
	case record != nil && record.Held():
		expl.addNotef("The sidecar that holds the operation is %s.", *record.Lease.Spec.HolderIdentity)
	}

	if x.hasAssumptions() {
		expl.downgradeToUnknown("DriverCapable", "the driver was not asked for its capabilities: "+
			"to list them, run check -o wide in the sidecar's container, "+
			"and then pass --driver, --capabilities and the sidecar's arguments to explain")
	}
}
