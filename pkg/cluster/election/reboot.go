package election

import (
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
)

// heldBeforeReboot reports whether the Lease, which may be nil, was last renewed by a process of the
// same pod as identity, and before this kernel started. That process has almost certainly died with
// the last kernel. It may still run on another machine, though, if this one is a clone of that.
func heldBeforeReboot(lease *coordinationv1.Lease, identity string, kernelStart time.Time) bool {
	return samePodUID(holderOf(lease), identity) && lease.Spec.RenewTime != nil &&
		lease.Spec.RenewTime.Time.Before(kernelStart)
}

// renewalOverdueAt returns the time by which a living holder will have renewed the Lease again. A
// holder in the same pod has the same retry period, and half a period is left for its request.
func renewalOverdueAt(lease *coordinationv1.Lease, retryPeriod time.Duration) time.Time {
	return lease.Spec.RenewTime.Add(retryPeriod + retryPeriod/2)
}
