package locate

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// This file interprets the Leases of a driver's leader election: who holds one, whether it is still
// held, and which one counts if the driver has Leases in several namespaces.

// clockMargin is the tolerated difference between this command's clock and the sidecar's.
const clockMargin = 30 * time.Second

// leaderLeases returns the leader Leases of a driver in all namespaces.
func (inv *Inventory) leaderLeases(driver string) []*coordinationv1.Lease {
	name := election.LeaseName(driver)
	var leases []*coordinationv1.Lease
	for _, lease := range inv.Leases {
		if lease.Name == name {
			leases = append(leases, lease)
		}
	}
	return leases
}

// primaryLease returns the one of a driver's current leader Leases that counts, or nil if there are
// none. That is the first, unless it is a stranger's and another one is not.
func (inv *Inventory) primaryLease(driver string, current []*coordinationv1.Lease) *coordinationv1.Lease {
	if len(current) == 0 {
		return nil
	}
	for _, lease := range current {
		if !election.IsOwnProgram(holderOf(lease)) || !inv.IsStranger(driver, lease) {
			return lease
		}
	}
	return current[0]
}

// IsStranger reports whether a Lease may be a tenant's, so that it doesn't prove that this program
// serves the driver. That is so if a sidecar that may serve the driver keeps its Leases elsewhere, even
// one that is scaled down, and no certainly real one accounts for the Lease. Call Assign first.
func (inv *Inventory) IsStranger(driver string, lease *coordinationv1.Lease) bool {
	hasCompetitor := false
	for _, sidecar := range inv.contendersFor(driver) {
		switch {
		case !sidecar.mayUseLease(lease.Namespace, LastHolder(lease)):
			hasCompetitor = true
		case sidecar.access == accessPermitted:
			return false
		}
	}
	return hasCompetitor
}

// currentLeases leaves out those of a driver's leader Leases that an earlier installation has left
// behind. It returns all that were held at the time of the latest renewal or, if none was, the Lease
// that was renewed last.
func currentLeases(leases []*coordinationv1.Lease, asOf time.Time) []*coordinationv1.Lease {
	if len(leases) == 0 {
		return nil
	}

	newest := slices.MaxFunc(leases, func(a, b *coordinationv1.Lease) int { return Renewed(a).Compare(Renewed(b)) })
	latestRenewal := Renewed(newest)
	if latestRenewal.After(asOf) {
		// A date in the future would make every other Lease look expired.
		latestRenewal = asOf
	}

	held := leasesHeldAt(leases, latestRenewal)
	if len(held) == 0 {
		return []*coordinationv1.Lease{newest}
	}
	slices.SortFunc(held, compareHeldLeases)
	return held
}

// compareHeldLeases orders Leases independently of which was renewed last. Those of
// external-provisioner come first, because none of this program's guarantees holds while
// external-provisioner works for the same driver.
func compareHeldLeases(a, b *coordinationv1.Lease) int {
	aIsOriginal := !election.IsOwnProgram(holderOf(a))
	bIsOriginal := !election.IsOwnProgram(holderOf(b))
	switch {
	case aIsOriginal == bIsOriginal:
		return cmp.Compare(a.Namespace, b.Namespace)
	case aIsOriginal:
		return -1
	}
	return 1
}

// leasesHeldAt returns the Leases that have a holder and have not expired at the given time.
func leasesHeldAt(leases []*coordinationv1.Lease, at time.Time) []*coordinationv1.Lease {
	var held []*coordinationv1.Lease
	for _, lease := range leases {
		if checkHeld(lease, at) == nil {
			held = append(held, lease)
		}
	}
	return held
}

// Expiry returns when a Lease expires unless it is renewed.
func Expiry(lease *coordinationv1.Lease) time.Time {
	return Renewed(lease).Add(time.Duration(ptr.Deref(lease.Spec.LeaseDurationSeconds, 0)) * time.Second)
}

// checkHeld returns nil if the leader Lease has a holder that renews it. Otherwise, the error wraps
// ErrInactive, or errJustExpired if a difference between the clocks could explain the expiry.
func checkHeld(lease *coordinationv1.Lease, asOf time.Time) error {
	name := lease.Namespace + "/" + lease.Name
	renewedAt := Renewed(lease).UTC().Format(time.RFC3339)
	overdue := asOf.Sub(Expiry(lease))

	if holderOf(lease) == "" || overdue > clockMargin {
		lastHolderClause := ""
		if pod := workload.PodOf(LastHolder(lease)); pod != "" {
			lastHolderClause = ", when " + pod + " held it"
		}
		return fmt.Errorf("%w: nobody has renewed the leader lease %s since %s%s; check the driver's pods",
			ErrInactive, name, renewedAt, lastHolderClause)
	}
	if overdue > 0 {
		return fmt.Errorf("the leader lease %s was last renewed at %s: %w", name, renewedAt, errJustExpired)
	}
	return nil
}

// LastHolder returns the holderIdentity of a Lease or, if it was released, the one that it had
// before. It returns "" if that is unknown.
func LastHolder(lease *coordinationv1.Lease) string {
	return cmp.Or(holderOf(lease), lease.Annotations[wellknown.AnnLastHolder])
}

// holderOf returns the holderIdentity of a Lease, or "" if nobody holds it.
func holderOf(lease *coordinationv1.Lease) string {
	return ptr.Deref(lease.Spec.HolderIdentity, "")
}

// Renewed returns when a Lease was last renewed, or the zero time if it never was.
func Renewed(lease *coordinationv1.Lease) time.Time {
	return ptr.Deref(lease.Spec.RenewTime, metav1.MicroTime{}).Time
}
