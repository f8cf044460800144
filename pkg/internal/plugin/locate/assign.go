package locate

import (
	"slices"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/apimachinery/pkg/util/sets"
)

// This file decides which driver each sidecar serves. Only the driver's socket would tell for
// certain, so the decision rests on evidence (see evidence.go) and, failing that, on elimination.

// Assign sets the Driver, or else the Candidates, of each sidecar, and returns all drivers. others
// are the drivers that the caller knows from claims and PersistentVolumes.
func (inv *Inventory) Assign(others ...string) sets.Set[string] {
	// Each command passes different others. The known drivers leave them out, so that all commands
	// agree on whether the cluster has only one driver.
	withClass := inv.driversWithClass()
	known := withClass.Union(inv.Registered).Delete(NoDriver)
	all := known.Clone().Insert(others...).Delete(NoDriver)

	for _, sidecar := range inv.Sidecars {
		inv.assignByEvidence(sidecar, all)
		if sidecar.Driver != "" {
			all.Insert(sidecar.Driver)
			known.Insert(sidecar.Driver)
		}
	}

	inv.guessByLeaseNamespace(all)
	inv.guessAmongLeaderless(withClass)
	inv.guessOnlyDriver(known)
	return all
}

// driversWithClass returns the CSI drivers that have a StorageClass.
func (inv *Inventory) driversWithClass() sets.Set[string] {
	drivers := sets.New[string]()
	for _, class := range inv.Classes {
		if name := DriverOfProvisioner(class.Provisioner); inv.IsCSI(name) {
			drivers.Insert(name)
		}
	}
	return drivers
}

// guessByLeaseNamespace matches sidecars with the drivers whose leader Lease is in the namespace
// where those sidecars keep their Leases.
func (inv *Inventory) guessByLeaseNamespace(drivers sets.Set[string]) {
	// Only sidecars that keep their Leases in the same namespace exclude each other. Another sidecar
	// may lead the same driver in another namespace.
	byNamespace := map[string][]*Deployed{}
	for _, sidecar := range inv.Sidecars {
		namespace := sidecar.LeaseNamespace()
		byNamespace[namespace] = append(byNamespace[namespace], sidecar)
	}

	for namespace, sidecars := range byNamespace {
		isInNamespace := func(lease *coordinationv1.Lease) bool { return lease.Namespace == namespace }
		hasLeaseHere := func(driver string) bool {
			return slices.ContainsFunc(currentLeases(inv.leaderLeases(driver)), isInNamespace)
		}
		inv.eliminate(sidecars, drivers, "no other sidecar can hold its leader lease", hasLeaseHere)
	}
}

// guessAmongLeaderless matches sidecars with the drivers that may be installed but have no leader.
func (inv *Inventory) guessAmongLeaderless(drivers sets.Set[string]) {
	needsSidecar := func(driver string) bool {
		// A driver with a live leader has its sidecar even if no workload shows that sidecar, as in a
		// managed control plane.
		hasLeader := len(leasesHeldAt(inv.leaderLeases(driver), inv.readAt)) > 0
		mayBeInstalled := inv.Registered.Has(driver) || len(inv.Registered) == 0
		return mayBeInstalled && !hasLeader
	}
	inv.eliminate(inv.Sidecars, drivers, "every other driver already has a sidecar", needsSidecar)
}

// guessOnlyDriver handles a cluster with a single driver. Elimination assigns nothing if several
// sidecars have that driver as their candidate, but there is no other driver for them to serve.
func (inv *Inventory) guessOnlyDriver(known sets.Set[string]) {
	if len(known) != 1 || !inv.sawAllDrivers() {
		return
	}
	for _, sidecar := range inv.SidecarsOf("") {
		if len(sidecar.Candidates) == 1 && known.Has(sidecar.Candidates[0]) {
			sidecar.acceptOnlyCandidate("the cluster has no other driver")
		}
	}
}

// sawAllDrivers reports whether the objects that name drivers could all be listed.
func (inv *Inventory) sawAllDrivers() bool {
	return inv.ClassesErr == nil && inv.RegisteredErr == nil
}

// eliminate gives candidates to the sidecars that have neither a driver nor candidates. The
// candidates are the drivers that fit, and that none of these sidecars serves or has as a candidate
// yet. A sidecar gets its only candidate as its driver if no other sidecar has that candidate too.
func (inv *Inventory) eliminate(
	sidecars []*Deployed, drivers sets.Set[string], evidence string, fits func(driver string) bool,
) {
	free := drivers.Clone()
	var unassigned []*Deployed
	for _, sidecar := range sidecars {
		free.Delete(sidecar.Driver)
		free.Delete(sidecar.Candidates...)
		// A sidecar whose Lease is set serves none of these drivers.
		if sidecar.Driver == "" && sidecar.Lease == nil {
			unassigned = append(unassigned, sidecar)
		}
	}

	doesNotFit := func(driver string) bool { return !fits(driver) }
	contenders := map[string]int{} // how many sidecars have each driver as a candidate
	for _, sidecar := range unassigned {
		if len(sidecar.Candidates) == 0 {
			sidecar.Candidates = slices.DeleteFunc(sets.List(free), doesNotFit)
		}
		for _, driver := range sidecar.Candidates {
			contenders[driver]++
		}
	}

	if inv.Err() != nil {
		return // A sidecar that could not be listed may have the same candidate.
	}
	for _, sidecar := range unassigned {
		if len(sidecar.Candidates) == 1 && contenders[sidecar.Candidates[0]] == 1 {
			sidecar.acceptOnlyCandidate(evidence)
		}
	}
}

// acceptOnlyCandidate makes the sidecar's only candidate its driver, and marks that as a guess.
func (d *Deployed) acceptOnlyCandidate(evidence string) {
	d.Driver = d.Candidates[0]
	d.Evidence = evidence
	d.Candidates = nil
	d.Guessed = true
}

// Identify sets the Driver, or else the Candidates, of a sidecar that the caller has read itself.
// It adds the sidecar to the inventory if it is missing there, and calls Assign.
func (inv *Inventory) Identify(sidecar *Deployed) {
	listed := inv.findOrAdd(sidecar)
	drivers := sets.List(inv.Assign())

	sidecar.Driver = listed.Driver
	sidecar.Evidence = listed.Evidence
	sidecar.Candidates = listed.Candidates
	sidecar.Lease = listed.Lease
	if sidecar.Driver != "" || sidecar.Lease != nil {
		return
	}

	switch {
	case len(drivers) == 1 && inv.sawAllDrivers():
		sidecar.Driver = drivers[0]
		sidecar.Evidence = "the cluster has no other driver"
	case len(sidecar.Candidates) == 0:
		// The sidecar may be a second workload of any driver, as during a migration.
		sidecar.Candidates = drivers
	}
}

// findOrAdd returns the inventory's entry for the same workload and container as the sidecar. If
// there is none, the sidecar itself becomes that entry.
func (inv *Inventory) findOrAdd(sidecar *Deployed) *Deployed {
	for _, listed := range inv.Sidecars {
		sameWorkload := listed.Workload.String() == sidecar.Workload.String() ||
			slices.ContainsFunc(listed.Pods, sidecar.Has)
		if !sameWorkload {
			continue
		}
		if !listed.SharesPod() || listed.Container.Name == sidecar.Container.Name {
			return listed
		}
	}
	inv.Sidecars = append(inv.Sidecars, sidecar)
	return sidecar
}

// SidecarsOf returns the sidecars of a driver. For "", it returns those whose driver is unknown.
func (inv *Inventory) SidecarsOf(driver string) []*Deployed {
	return slices.DeleteFunc(slices.Clone(inv.Sidecars), func(d *Deployed) bool { return d.Driver != driver })
}
