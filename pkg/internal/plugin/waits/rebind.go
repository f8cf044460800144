package waits

import (
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
)

// reasonNotRebound is the Reason of a PVC that gets an earlier volume only after a user has acted.
const reasonNotRebound = "NotRebound"

// waitForRebind returns the wait of a PVC that gets no new volume, because an earlier PVC of the
// same name has left a volume behind, and the StorageClass asks for rebinding. OfClaim explains
// sidecarsTurn.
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
		return newWait(Blocked, reasonNotRebound, decision.Cause.Error()), false
	case decision.Action == rebind.Bind:
		// The sidecar has to write the PVC's UID into the claimRef of the earlier volume.
		return attempts.waitForSidecar(), true
	default:
		// All other actions wait for kube-controller-manager.
		return newWait(Transient, reasonNotBound, decision.Cause.Error()), false
	}
}
