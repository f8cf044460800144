package waits

import (
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
)

// reasonNotRebound is the Reason of a PVC that waits until a user chooses a volume or corrects an
// object.
const reasonNotRebound = "NotRebound"

// waitForRebind returns the wait of a PVC that gets no new volume for now, because its StorageClass
// asks for rebinding, which gives it the volume of an earlier PVC of the same name. OfClaim
// explains sidecarsTurn.
func (f ClaimFacts) waitForRebind(attempts Attempts) (_ Wait, sidecarsTurn bool) {
	switch decision := f.Rebind; {
	case decision.NeedsNamespace:
		// The decision is not final, because the namespace could not be read.
		if problem, found := attempts.knownProblem(); found {
			return problem, false
		}
		cause := "whether it gets the volume of an earlier PVC of its name depends on the age of its namespace: " +
			Unreadable("get namespaces", f.NamespaceErr)
		return newWait(Unknown, ReasonUnknown, cause), false
	case decision.Action == rebind.AwaitUser:
		w := newWait(Blocked, reasonNotRebound, decision.Cause.Error())
		// For a copy, the cause can end with a warning against deleting it.
		w.AdvisesOnData = IsCopy(f.Claim, f.PV)
		return w, false
	case decision.Action == rebind.Bind:
		// The sidecar has to write the PVC's UID into the claimRef of the earlier volume.
		return attempts.waitForSidecar(), true
	default:
		// All other actions wait for kube-controller-manager.
		return newWait(Transient, reasonNotBound, decision.Cause.Error()), false
	}
}
