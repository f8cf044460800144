package locate

import (
	"slices"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
)

// This file decides which driver each sidecar serves. Only the driver's socket would tell for
// certain, so the decision rests on evidence (see evidence.go) and, failing that, on elimination.

// Assign sets the Driver, or else the Candidates, of each sidecar, and returns all drivers. others
// are the drivers that the caller knows from claims and PersistentVolumes.
func (inv *Inventory) Assign(others ...string) sets.Set[string] {
	// Each command passes different others. fromCluster leaves them out, so that all commands agree
	// on whether the cluster has only one driver.
	fromClasses := inv.driversWithClass()
	fromCluster := inv.knownDrivers()
	fromAnySource := fromCluster.Clone().Insert(others...).Delete(NoDriver)

	// Evidence comes before any guess. A sidecar's Leases can reveal a driver that no other object
	// names. That driver joins fromCluster and fromAnySource, so the remaining sidecars can match it.
	for _, sidecar := range inv.Sidecars {
		inv.assignByEvidence(sidecar, fromAnySource)
		if sidecar.Driver != "" {
			fromAnySource.Insert(sidecar.Driver)
			fromCluster.Insert(sidecar.Driver)
		}
	}

	// The order of the guesses matters, because a sidecar keeps the first candidates that it gets.
	// A leader Lease in the sidecar's Lease namespace links it to a driver, whereas the mere lack of a
	// leader doesn't. The last guess only settles candidates that the first two have left.
	inv.guessByLeaseNamespace(fromAnySource)
	inv.guessAmongLeaderless(fromClasses)
	inv.guessOnlyDriver(fromCluster)
	return fromAnySource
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
			return slices.ContainsFunc(currentLeases(inv.leaderLeases(driver), inv.LeasesAsOf), isInNamespace)
		}
		proposeCandidates(sidecars, drivers, hasLeaseHere)
		inv.acceptUncontestedCandidates(sidecars, "no other sidecar can hold its leader lease")
	}
}

// guessAmongLeaderless matches sidecars with the drivers that may be installed but have no leader.
func (inv *Inventory) guessAmongLeaderless(drivers sets.Set[string]) {
	needsSidecar := func(driver string) bool {
		// A driver with a live leader has its sidecar even if no workload shows that sidecar, as in a
		// managed control plane.
		hasLeader := len(leasesHeldAt(inv.leaderLeases(driver), inv.LeasesAsOf)) > 0
		return inv.mayBeInstalled(driver) && !hasLeader
	}
	proposeCandidates(inv.Sidecars, drivers, needsSidecar)
	inv.acceptUncontestedCandidates(inv.Sidecars, "every other driver already has a sidecar")
}

// mayBeInstalled reports whether the driver is registered, or whether no driver is.
func (inv *Inventory) mayBeInstalled(driver string) bool {
	return inv.Registered.Has(driver) || len(inv.Registered) == 0
}

// guessOnlyDriver handles a cluster with a single driver. The other guesses assign nothing if several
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

// knownDrivers returns the drivers that have a StorageClass or are registered.
func (inv *Inventory) knownDrivers() sets.Set[string] {
	return inv.driversWithClass().Union(inv.Registered).Delete(NoDriver)
}

// sawAllDrivers reports whether the objects that name drivers could all be listed.
func (inv *Inventory) sawAllDrivers() bool {
	return inv.ClassesErr == nil && inv.RegisteredErr == nil
}

// proposeCandidates gives candidates to the sidecars that need a guess and have no candidates yet.
// The candidates are the drivers that fit, and that none of these sidecars served or had as a
// candidate before the call.
func proposeCandidates(sidecars []*Deployed, drivers sets.Set[string], fits func(driver string) bool) {
	free := drivers.Clone()
	for _, sidecar := range sidecars {
		free.Delete(sidecar.Driver)
		free.Delete(sidecar.Candidates...)
	}

	doesNotFit := func(driver string) bool { return !fits(driver) }
	for _, sidecar := range sidecars {
		if sidecar.needsGuess() && len(sidecar.Candidates) == 0 {
			sidecar.Candidates = slices.DeleteFunc(sets.List(free.Difference(sidecar.excludedDrivers)), doesNotFit)
		}
	}
}

// acceptUncontestedCandidates makes a sidecar's only candidate its driver, unless another of these
// sidecars has that candidate too. evidence tells the user the reason for the guess.
func (inv *Inventory) acceptUncontestedCandidates(sidecars []*Deployed, evidence string) {
	if inv.Err() != nil {
		return // A sidecar that could not be listed may have the same candidate.
	}

	var unassigned []*Deployed
	contenders := map[string]int{} // how many sidecars have each driver as a candidate
	for _, sidecar := range sidecars {
		if !sidecar.needsGuess() {
			continue
		}
		unassigned = append(unassigned, sidecar)
		for _, driver := range sidecar.Candidates {
			contenders[driver]++
		}
	}

	for _, sidecar := range unassigned {
		if len(sidecar.Candidates) == 1 && contenders[sidecar.Candidates[0]] == 1 {
			sidecar.acceptOnlyCandidate(evidence)
		}
	}
}

// needsGuess reports whether the sidecar's driver is unknown, and may be one of the known drivers.
func (d *Deployed) needsGuess() bool {
	// d.Lease is set only if the sidecar's pods hold or held a leader Lease that belongs to no known
	// driver. The sidecar serves the driver of that Lease, so any guess would be wrong.
	servesUnnamedDriver := d.Lease != nil
	return d.Driver == "" && !servesUnnamedDriver
}

// contendersFor returns the sidecars that may be the driver's real one: its own, and those from which
// a stranger may have taken the driver in Assign. None of them is denied.
func (inv *Inventory) contendersFor(driver string) []*Deployed {
	leases := inv.leaderLeases(driver)
	return lists.Filter(inv.Sidecars, func(sidecar *Deployed) bool {
		// The Lease of a stopped sidecar has expired, so Assign passes it over in favor of a live one.
		isBeside := func(lease *coordinationv1.Lease) bool { return lease.Namespace == sidecar.LeaseNamespace() }
		mayHaveLed := sidecar.needsGuess() && slices.ContainsFunc(leases, isBeside)
		return !sidecar.isDenied() && (sidecar.Driver == driver || sidecar.isUnaccountedFor() || mayHaveLed)
	})
}

// isUnaccountedFor reports whether a believed sidecar works without leader election, and no driver is
// left for it. Its driver may be one for which Assign has taken a stranger's Lease for the leader.
func (d *Deployed) isUnaccountedFor() bool {
	hasNoDriver := d.needsGuess() && len(d.Candidates) == 0
	return hasNoDriver && !d.isDenied() && !d.usesLeaderElection()
}

// acceptOnlyCandidate makes the sidecar's only candidate its driver, and marks that as a guess.
func (d *Deployed) acceptOnlyCandidate(evidence string) {
	d.Driver = d.Candidates[0]
	d.Evidence = evidence
	d.Candidates = nil
	d.Guessed = true
}

// Identify sets the Driver, or else the Candidates, of a sidecar that the caller has read itself.
// It calls Assign on a copy of the inventory, to which it adds the sidecar if that is missing.
//
// Afterward, Evidence says what Driver rests on, but Guessed may be false for a guess. Candidates
// has a meaning only if Driver is empty.
func (inv *Inventory) Identify(sidecar *Deployed) {
	inv = inv.clone()

	// The user has named the workload, so it gets an answer whatever its permissions are.
	if slices.ContainsFunc(inv.Impostors, sidecar.isSameAs) {
		inv.restoreImpostors()
	}

	listed := inv.findOrAdd(sidecar)
	drivers := sets.List(inv.Assign())

	sidecar.Driver = listed.Driver
	sidecar.Evidence = listed.Evidence
	sidecar.Candidates = listed.Candidates
	sidecar.Lease = listed.Lease
	sidecar.leaseAsOf = listed.leaseAsOf
	if !sidecar.needsGuess() {
		return
	}

	switch {
	case len(drivers) == 1 && inv.sawAllDrivers():
		// Unlike guessOnlyDriver, this also covers a sidecar without candidates, such as a second
		// workload of a driver that already has a sidecar.
		sidecar.Driver = drivers[0]
		sidecar.Evidence = "the cluster has no other driver"
	case len(sidecar.Candidates) == 0:
		// The sidecar may be a second workload of any driver, as during a migration.
		sidecar.Candidates = drivers
	}
}

// clone returns a copy whose sidecars and Leases can be changed without affecting the original.
func (inv *Inventory) clone() *Inventory {
	cloneAll := func(sidecars []*Deployed) (copies []*Deployed) {
		for _, sidecar := range sidecars {
			copies = append(copies, new(*sidecar))
		}
		return copies
	}
	c := *inv
	c.Sidecars = cloneAll(inv.Sidecars)
	c.Impostors = cloneAll(inv.Impostors)
	c.Leases = slices.Clone(inv.Leases)
	return &c
}

// findOrAdd returns the inventory's entry for the same workload and container as the sidecar. If
// there is none, the sidecar itself becomes that entry.
func (inv *Inventory) findOrAdd(sidecar *Deployed) *Deployed {
	if i := slices.IndexFunc(inv.Sidecars, sidecar.isSameAs); i >= 0 {
		return inv.Sidecars[i]
	}
	inv.Sidecars = append(inv.Sidecars, sidecar)
	return sidecar
}

// isSameAs reports whether an entry of the inventory is for the same workload and container.
func (d *Deployed) isSameAs(listed *Deployed) bool {
	isSameWorkload := listed.Workload.String() == d.Workload.String() || slices.ContainsFunc(listed.Pods, d.Has)
	isSameContainer := !listed.SharesPod() || listed.Container.Name == d.Container.Name
	return isSameWorkload && isSameContainer
}

// SidecarsOf returns the sidecars of a driver. For "", it returns those whose driver is unknown.
func (inv *Inventory) SidecarsOf(driver string) []*Deployed {
	return slices.DeleteFunc(slices.Clone(inv.Sidecars), func(d *Deployed) bool { return d.Driver != driver })
}
