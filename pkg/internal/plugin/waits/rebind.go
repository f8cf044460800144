package waits

import "github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"

const reasonNotRebound = "NotRebound"

// rebinding returns the wait of a claim that gets no new volume, because an earlier claim of its name has left one.
func (f ClaimFacts) rebinding(a Attempts) (_ Wait, sidecarsTurn bool) {
	switch d := f.Rebind; {
	case d.NeedsNamespace:
		if trouble, troubled := a.trouble(); troubled {
			return trouble, false
		}
		return wait(Unknown, ReasonUnknown, "whether it gets the volume of an earlier PVC of its name depends on the age of its namespace: "+
			Unreadable("get namespaces", f.NamespaceErr)), false
	case d.Action == rebind.AwaitUser:
		return wait(Blocked, reasonNotRebound, d.Cause.Error()), false
	case d.Action == rebind.Bind:
		return a.outlook(), true
	default:
		return wait(Transient, "NotBound", d.Cause.Error()), false
	}
}
