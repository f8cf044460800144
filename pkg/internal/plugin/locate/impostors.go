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

	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// This file sets aside the workloads that only look like a sidecar, such as a test copy of a chart or
// the controller of a guest cluster. Any tenant can create such a workload and its Leases, but can't
// give it the permission to create PersistentVolumes, which every real sidecar needs.

// access says whether a sidecar's service account may create PersistentVolumes.
type access int

const (
	// accessUnknown means that no review has answered. The sidecar is believed, so that a caller who
	// may not ask for reviews still gets answers.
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
			if err != nil {
				return
			}
			for _, sidecar := range users {
				sidecar.access = accessDenied
				if allowed {
					sidecar.access = accessPermitted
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

// setImpostorsAside moves the denied sidecars to Impostors, together with the Leases in their
// namespaces. It leaves those that may serve a driver without any other sidecar, because the missing
// permission is then the fault that the user is looking for.
func (inv *Inventory) setImpostorsAside() {
	denied := filter(inv.Sidecars, (*Deployed).isDenied)
	if len(denied) == 0 {
		return
	}
	drivers := inv.knownDrivers()
	if len(drivers) == 0 || !inv.sawAllDrivers() {
		return // Any of them may serve a driver that can't be seen.
	}

	unserved := drivers.Difference(inv.servedDrivers(drivers, denied))
	inv.Impostors = filter(denied, func(sidecar *Deployed) bool { return !inv.mayServe(sidecar, unserved, drivers) })
	inv.Sidecars = filter(inv.Sidecars, func(sidecar *Deployed) bool { return !slices.Contains(inv.Impostors, sidecar) })

	inv.ignoredNamespaces = namespacesOnlyOf(inv.Impostors, inv.Sidecars)
	inv.ignoredLeases = filter(inv.Leases, inv.Ignores)
	inv.Leases = slices.DeleteFunc(inv.Leases, inv.Ignores)
}

// restoreImpostors undoes setImpostorsAside.
func (inv *Inventory) restoreImpostors() {
	inv.Sidecars = append(inv.Sidecars, inv.Impostors...)
	inv.Leases = append(inv.Leases, inv.ignoredLeases...)
	inv.Impostors = nil
	inv.ignoredNamespaces = nil
	inv.ignoredLeases = nil
}

// Ignores reports whether the Lease is in the namespace of an impostor.
func (inv *Inventory) Ignores(lease *coordinationv1.Lease) bool {
	return inv.ignoredNamespaces.Has(lease.Namespace)
}

// namespacesOnlyOf returns the namespaces of the suspects in which no other sidecar runs or keeps its
// Leases. Where a suspect claims to keep its own Leases doesn't count, because it could name the
// namespace of a real sidecar.
func namespacesOnlyOf(suspects, others []*Deployed) sets.Set[string] {
	namespaces := sets.New[string]()
	for _, sidecar := range suspects {
		namespaces.Insert(sidecar.Pod.Namespace)
	}
	for _, sidecar := range others {
		namespaces.Delete(sidecar.Pod.Namespace, sidecar.LeaseNamespace())
	}
	// A managed control plane keeps the Leases of its invisible sidecars there.
	return namespaces.Delete(metav1.NamespaceSystem)
}

// servedDrivers returns those of the drivers that have a sidecar other than the denied ones.
func (inv *Inventory) servedDrivers(drivers sets.Set[string], denied []*Deployed) sets.Set[string] {
	believed := filter(inv.Sidecars, func(sidecar *Deployed) bool { return !sidecar.isDenied() })
	suspectNamespaces := namespacesOnlyOf(denied, believed)
	isSuspect := func(lease *coordinationv1.Lease) bool { return suspectNamespaces.Has(lease.Namespace) }

	// The drivers are assigned as if the denied sidecars didn't exist, so that those displace nobody.
	// A workload that is scaled to zero serves no driver, and its successor may be a denied one.
	trial := *inv
	trial.Sidecars = slices.DeleteFunc(believed, (*Deployed).isScaledToZero)
	trial.Leases = slices.DeleteFunc(slices.Clone(inv.Leases), isSuspect)
	trial.Assign()

	served := sets.New[string]()
	for driver := range drivers {
		// A leader without a visible pod may run in a managed control plane, or outside the cluster.
		hasOtherLeader := slices.ContainsFunc(leasesHeldAt(trial.leaderLeases(driver), inv.readAt),
			func(lease *coordinationv1.Lease) bool { return !mayBeHeldByAny(lease, denied) })
		if hasOtherLeader || trial.hasSidecarFor(driver) {
			served.Insert(driver)
		}
	}
	return served
}

// mayBeHeldByAny reports whether a pod of one of the sidecars may hold the leader Lease.
func mayBeHeldByAny(lease *coordinationv1.Lease, sidecars []*Deployed) bool {
	namesNoPod := workload.PodOf(holderOf(lease)) == ""
	return slices.ContainsFunc(sidecars, func(sidecar *Deployed) bool {
		if namesNoPod {
			return sidecar.LeaseNamespace() == lease.Namespace
		}
		return sidecar.isLastHolderOf(lease)
	})
}

// hasSidecarFor reports whether a sidecar is assigned to the driver, or whether the driver is among
// candidates that have a sidecar each, although it is unknown which.
func (inv *Inventory) hasSidecarFor(driver string) bool {
	possible := filter(inv.Sidecars, func(sidecar *Deployed) bool { return slices.Contains(sidecar.Candidates, driver) })
	hasEnoughPossible := len(possible) > 0 && len(possible) >= len(possible[0].Candidates)
	return hasEnoughPossible || len(inv.SidecarsOf(driver)) > 0
}

// mayServe reports whether the sidecar may belong to one of the unserved drivers, which are among all
// drivers. It leaves the evidence in the sidecar's fields, which the next Assign replaces.
func (inv *Inventory) mayServe(sidecar *Deployed, unserved, all sets.Set[string]) bool {
	inv.assignByEvidence(sidecar, all)
	if !sidecar.needsGuess() {
		return unserved.Has(sidecar.Driver)
	}

	// A driver without a StorageClass needs no sidecar.
	needingSidecar := unserved.Intersection(inv.driversWithClass())
	return slices.ContainsFunc(needingSidecar.UnsortedList(), inv.mayBeInstalled)
}

// filter returns the items for which keep is true, in a new slice.
func filter[T any](items []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(items), func(item T) bool { return !keep(item) })
}
