package locate

import (
	"context"
	"slices"
	"sync"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// This file sets aside the workloads that only look like a sidecar, such as a test copy of a chart or
// the controller of a guest cluster. Any tenant can create such a workload and its Leases, but can't
// give it the permission to create PersistentVolumes, which every real sidecar needs.

// access says whether a sidecar's service account may create PersistentVolumes.
type access int

const (
	// accessUnknown means that no review has answered. The sidecar is believed unless another one
	// competes with it, so that a caller who may not ask for reviews still gets answers.
	accessUnknown access = iota
	accessPermitted
	accessDenied
)

// reviewTimeout keeps an authorizer that hangs from holding up a rescue.
const reviewTimeout = 5 * time.Second

// reviewAccess sets the access of the sidecars, with one request for each service account.
func (s Survey) reviewAccess(ctx context.Context, sidecars ...*Deployed) {
	ctx, cancel := context.WithTimeout(ctx, reviewTimeout)
	defer cancel()

	byAccount := map[workload.Account][]*Deployed{}
	for _, sidecar := range sidecars {
		account := workload.AccountOf(sidecar.Pod)
		byAccount[account] = append(byAccount[account], sidecar)
	}

	var reviewing sync.WaitGroup
	for account, users := range byAccount {
		reviewing.Go(func() {
			allowed, err := account.May(ctx, s.Client, CreateVolumes)
			for _, sidecar := range users {
				switch {
				case err != nil:
					sidecar.ReviewTimedOut = ctx.Err() != nil
				case allowed:
					sidecar.access = accessPermitted
				default:
					sidecar.access = accessDenied
				}
			}
		})
	}
	reviewing.Wait()
}

// CreateVolumes is the permission that tells a real sidecar from a workload that only looks like one.
var CreateVolumes = authorizationv1.ResourceAttributes{Verb: "create", Resource: "persistentvolumes"}

func (d *Deployed) isDenied() bool {
	return d.access == accessDenied
}

func (d *Deployed) isUnreviewed() bool {
	return d.access == accessUnknown
}

// hasUnreviewedCompetition reports whether an unreviewed workload runs for the driver, while another
// namespace has a sidecar that may be the real one, and that isn't seen to run this program.
func (inv *Inventory) hasUnreviewedCompetition(driver string) bool {
	contenders := inv.contendersFor(driver)
	return slices.ContainsFunc(inv.SidecarsOf(driver), func(sidecar *Deployed) bool {
		competes := func(other *Deployed) bool {
			return other.Pod.Namespace != sidecar.Pod.Namespace && other.ProvisioningPod() == ""
		}
		return sidecar.isUnreviewed() && !sidecar.hasNoPods() && slices.ContainsFunc(contenders, competes)
	})
}

// screening is what setImpostorsAside has found out, apart from the Impostors themselves.
type screening struct {
	// suspectNamespaces are the namespaces that only denied sidecars use.
	suspectNamespaces sets.Set[string]
	// unserved are the drivers that have no sidecar, or only denied ones.
	unserved sets.Set[string]
	// ignoredLeases were removed from the inventory.
	ignoredLeases []*coordinationv1.Lease
}

// setImpostorsAside moves the denied sidecars to Impostors, and removes their Leases. It leaves those
// that may serve a driver without any other sidecar, because the missing permission is then the fault
// that the user is looking for.
func (inv *Inventory) setImpostorsAside() {
	denied := lists.Filter(inv.Sidecars, (*Deployed).isDenied)
	believed := lists.Filter(inv.Sidecars, func(sidecar *Deployed) bool { return !sidecar.isDenied() })
	drivers := inv.knownDrivers()
	mayHaveUnseenDriver := len(drivers) == 0 || !inv.sawAllDrivers()
	if len(denied) == 0 || mayHaveUnseenDriver {
		return
	}

	inv.screening.suspectNamespaces = namespacesOnlyOf(denied, believed)
	served := inv.servedDrivers(denied, believed)
	inv.screening.unserved = drivers.Difference(served)

	for _, sidecar := range denied {
		sidecar.excludedDrivers = served
		if !inv.mayServeUnserved(sidecar, drivers) {
			inv.Impostors = append(inv.Impostors, sidecar)
		}
	}
	inv.Sidecars = slices.DeleteFunc(inv.Sidecars, sets.New(inv.Impostors...).Has)
	inv.screening.ignoredLeases = lists.Filter(inv.Leases, inv.Ignores)
	inv.Leases = slices.DeleteFunc(inv.Leases, inv.Ignores)
}

// restoreImpostors undoes setImpostorsAside.
func (inv *Inventory) restoreImpostors() {
	inv.Sidecars = append(inv.Sidecars, inv.Impostors...)
	inv.Leases = append(inv.Leases, inv.screening.ignoredLeases...)
	inv.Impostors = nil
	inv.screening = screening{}
	for _, sidecar := range inv.Sidecars {
		sidecar.excludedDrivers = nil
	}
}

// Ignores reports whether the Lease is attributed to a denied sidecar, and not needed by its driver.
func (inv *Inventory) Ignores(lease *coordinationv1.Lease) bool {
	for driver := range inv.screening.unserved {
		// The Lease may be the only trace of a sidecar that runs elsewhere.
		if lease.Name == election.LeaseName(driver) || lease.Labels[wellknown.LabelOperationsOf] == driver {
			return false
		}
	}
	if inv.screening.suspectNamespaces.Has(lease.Namespace) {
		return true
	}

	// Others use the namespace too, so only the name of the holder can tell.
	isHeldByImpostor := slices.ContainsFunc(inv.Impostors, func(sidecar *Deployed) bool {
		return sidecar.Pod.Namespace == lease.Namespace && sidecar.isLastHolderOf(lease)
	})
	return isHeldByImpostor && !isHeldByAny(lease, inv.Sidecars)
}

// namespacesOnlyOf returns the namespaces of the denied sidecars in which no believed one runs or keeps
// its Leases. Where a denied sidecar claims to keep its own Leases doesn't count, because it could name
// the namespace of a real one.
func namespacesOnlyOf(denied, believed []*Deployed) sets.Set[string] {
	namespaces := sets.New[string]()
	for _, sidecar := range denied {
		namespaces.Insert(sidecar.Pod.Namespace)
	}
	for _, sidecar := range believed {
		namespaces.Delete(sidecar.Pod.Namespace, sidecar.LeaseNamespace())
	}
	// A managed control plane keeps the Leases of its invisible sidecars there.
	return namespaces.Delete(metav1.NamespaceSystem)
}

// servedDrivers returns the drivers that have a sidecar other than the denied ones.
func (inv *Inventory) servedDrivers(denied, believed []*Deployed) sets.Set[string] {
	// The drivers are assigned as if the denied sidecars didn't exist, so that those displace nobody.
	// A workload that is scaled to zero serves no driver, and its successor may be a denied one.
	trial := *inv
	trial.Sidecars = lists.Filter(believed, func(sidecar *Deployed) bool { return !sidecar.isScaledToZero() })
	trial.Leases = lists.Filter(inv.Leases, func(lease *coordinationv1.Lease) bool {
		return !inv.screening.suspectNamespaces.Has(lease.Namespace)
	})

	served := sets.New[string]()
	for driver := range trial.Assign() {
		if trial.isServedDespite(driver, denied) {
			served.Insert(driver)
		}
	}
	return served
}

// isServedDespite reports whether the driver has a sidecar or a leader, apart from the denied sidecars,
// which are not in the inventory.
func (inv *Inventory) isServedDespite(driver string, denied []*Deployed) bool {
	for _, lease := range leasesHeldAt(inv.leaderLeases(driver), inv.LeasesAsOf) {
		if isHeldByAny(lease, inv.Sidecars) || !mayBeHeldByAny(lease, denied) {
			// A leader without a visible pod may run in a managed control plane, or outside the cluster.
			return true
		}

		waitsForLease := func(sidecar *Deployed) bool {
			return sidecar.usesLeaderElection() && sidecar.LeaseNamespace() == lease.Namespace
		}
		if isHeldByAny(lease, denied) && slices.ContainsFunc(inv.SidecarsOf(driver), waitsForLease) {
			return false // A denied leader keeps the real sidecar from working.
		}
	}

	// Several sidecars may have the same candidates. If they are enough, each driver has one of them.
	possible := lists.Filter(inv.Sidecars, func(sidecar *Deployed) bool { return slices.Contains(sidecar.Candidates, driver) })
	hasEnoughPossible := len(possible) > 0 && len(possible) >= len(possible[0].Candidates)
	return hasEnoughPossible || len(inv.SidecarsOf(driver)) > 0
}

// isHeldByAny reports whether the Lease's last holder is named like a pod of one of the sidecars.
func isHeldByAny(lease *coordinationv1.Lease, sidecars []*Deployed) bool {
	return slices.ContainsFunc(sidecars, func(sidecar *Deployed) bool { return sidecar.isLastHolderOf(lease) })
}

// mayBeHeldByAny is like isHeldByAny, but attributes a holder that names no pod to any sidecar in the
// Lease's namespace.
func mayBeHeldByAny(lease *coordinationv1.Lease, sidecars []*Deployed) bool {
	if workload.PodOf(holderOf(lease)) != "" {
		return isHeldByAny(lease, sidecars)
	}
	return slices.ContainsFunc(sidecars, func(sidecar *Deployed) bool { return sidecar.Pod.Namespace == lease.Namespace })
}

// mayServeUnserved reports whether the sidecar may belong to a driver that has no other one. It leaves
// the evidence in the sidecar's fields, which the next Assign replaces.
func (inv *Inventory) mayServeUnserved(sidecar *Deployed, drivers sets.Set[string]) bool {
	inv.assignByEvidence(sidecar, drivers)
	if !sidecar.needsGuess() {
		return inv.screening.unserved.Has(sidecar.Driver)
	}

	// A driver without a StorageClass needs no sidecar.
	needingSidecar := inv.screening.unserved.Intersection(inv.driversWithClass())
	return slices.ContainsFunc(needingSidecar.UnsortedList(), inv.mayBeInstalled)
}
