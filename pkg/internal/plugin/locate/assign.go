package locate

import (
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/election"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// Assign finds the driver of each sidecar, and returns all drivers. Only a socket would tell for certain. others are the
// drivers that the caller knows from claims and PersistentVolumes.
func (inv *Inventory) Assign(others ...string) sets.Set[string] {
	classed := inv.driversWithClass()
	// Which drivers are known must not depend on others, or the commands would not agree.
	known := classed.Union(inv.Registered).Delete(NoDriver)
	drivers := known.Clone().Insert(others...).Delete(NoDriver)
	for _, d := range inv.Sidecars {
		d.Candidates, d.Lease, d.Guessed = nil, nil, false
		if d.Driver, d.Evidence = inv.evidentDriver(d, drivers); d.Driver != "" {
			d.Lease = nil
			drivers.Insert(d.Driver)
			known.Insert(d.Driver)
		}
	}
	// Only sidecars with the same namespace for their Leases exclude each other. Another may lead the driver elsewhere.
	byNamespace := map[string][]*Deployed{}
	for _, d := range inv.Sidecars {
		byNamespace[d.LeaseNamespace()] = append(byNamespace[d.LeaseNamespace()], d)
	}
	for namespace, sidecars := range byNamespace {
		inv.eliminate(sidecars, drivers, "no other sidecar can hold its leader lease", func(driver string) bool {
			return slices.ContainsFunc(current(inv.leaderLeases(driver)), func(l *coordinationv1.Lease) bool { return l.Namespace == namespace })
		})
	}
	inv.eliminate(inv.Sidecars, classed, "every other driver already has a sidecar", func(driver string) bool {
		// A driver with a live leader has its sidecar even if no workload shows it, as in a managed control plane.
		isLed := len(heldAt(inv.leaderLeases(driver), inv.readAt)) > 0
		mayBeInstalled := inv.Registered.Has(driver) || len(inv.Registered) == 0
		return mayBeInstalled && !isLed
	})
	if len(known) == 1 && inv.ClassesErr == nil && inv.RegisteredErr == nil {
		for _, d := range inv.SidecarsOf("") {
			if len(d.Candidates) == 1 && known.Has(d.Candidates[0]) { // Several want it, and no other is known to serve it.
				d.guess("the cluster has no other driver")
			}
		}
	}
	return drivers
}

func (inv *Inventory) driversWithClass() sets.Set[string] {
	classed := sets.New[string]()
	for _, class := range inv.Classes {
		if name := DriverOfProvisioner(class.Provisioner); inv.IsCSI(name) {
			classed.Insert(name)
		}
	}
	return classed
}

// evidentDriver returns the driver whose Leases the pods hold or held, else the one that they name; "" for none.
// It sets d.Lease.
func (inv *Inventory) evidentDriver(d *Deployed, drivers sets.Set[string]) (driver, evidence string) {
	if d.SharesPod() { // Neither a Lease nor the rest of the pod spec tells which of the containers serves a driver.
		if named := workload.NamedBy(d.Container, drivers); len(named) == 1 {
			return sets.List(named)[0], "its container names it"
		}
		return "", ""
	}
	const byLeases = "its pods hold or held the Leases of that driver"
	byLease := map[string]string{}
	for driver := range drivers {
		byLease[election.LeaseName(driver)] = driver
	}
	led, unlisted := sets.New[string](), sets.New[string]()
	for _, lease := range inv.Leases {
		holder := LastHolder(lease)
		isHolder := func(pod *corev1.Pod) bool { return workload.Holds(pod, holder) }
		if held := d.Held(holder) || slices.ContainsFunc(d.Pods, isHolder); !held || lease.Namespace != d.LeaseNamespace() {
			continue
		}
		label := lease.Labels[wellknown.LabelOperationsOf]
		switch {
		case drivers.Has(label):
			led.Insert(label)
		case byLease[lease.Name] != "":
			led.Insert(byLease[lease.Name])
		case !election.IsOwnProgram(holder):
		case label != "": // No other object names the driver, as when it has no class yet, or only a misspelt one.
			unlisted.Insert(label)
		case !d.PerNode(): // On nodes, the lease is only that of the clean-up.
			d.Lease = lease
			unlisted.Insert(d.DriversWithLease(lease.Name)...)
		}
	}
	named := d.Names(drivers)
	switch both := led.Intersection(named); {
	case len(led) == 1:
		return sets.List(led)[0], byLeases
	case len(both) == 1:
		return sets.List(both)[0], byLeases
	case len(named) == 1:
		return sets.List(named)[0], "the pod spec names it"
	case len(unlisted) == 1:
		return sets.List(unlisted)[0], byLeases
	}
	return "", ""
}

// eliminate gives candidates to the sidecars that have neither a driver nor candidates: the drivers that fit, and that
// are not spoken for. A sidecar serves its only candidate if no other sidecar has that one too.
func (inv *Inventory) eliminate(sidecars []*Deployed, drivers sets.Set[string], evidence string, fits func(driver string) bool) {
	strangers := slices.DeleteFunc(slices.Clone(sidecars), func(d *Deployed) bool { return d.Driver != "" || d.Lease != nil })
	free, wanted := drivers.Clone(), map[string]int{}
	for _, d := range sidecars {
		free.Delete(d.Driver).Delete(d.Candidates...)
	}
	for _, d := range strangers {
		if len(d.Candidates) == 0 {
			d.Candidates = slices.DeleteFunc(sets.List(free), func(driver string) bool { return !fits(driver) })
		}
		for _, driver := range d.Candidates {
			wanted[driver]++
		}
	}
	for _, d := range strangers {
		if len(d.Candidates) == 1 && wanted[d.Candidates[0]] == 1 && inv.Err() == nil { // An unseen sidecar may want it too.
			d.guess(evidence)
		}
	}
}

// guess makes the only candidate the workload's driver.
func (d *Deployed) guess(evidence string) {
	d.Driver, d.Evidence, d.Candidates, d.Guessed = d.Candidates[0], evidence, nil, true
}

// Identify sets the driver or the candidates of a workload that the caller has read itself, as Assign finds them.
func (inv *Inventory) Identify(d *Deployed) {
	i := slices.IndexFunc(inv.Sidecars, func(listed *Deployed) bool {
		sameWorkload := listed.Workload.String() == d.Workload.String() || slices.ContainsFunc(listed.Pods, d.Has)
		return sameWorkload && (!listed.SharesPod() || listed.Container.Name == d.Container.Name)
	})
	if i < 0 {
		i, inv.Sidecars = len(inv.Sidecars), append(inv.Sidecars, d)
	}
	drivers, found := sets.List(inv.Assign()), inv.Sidecars[i]
	switch d.Driver, d.Evidence, d.Candidates, d.Lease = found.Driver, found.Evidence, found.Candidates, found.Lease; {
	case d.Driver != "", d.Lease != nil:
	case len(drivers) == 1 && inv.ClassesErr == nil && inv.RegisteredErr == nil:
		d.Driver, d.Evidence = drivers[0], "the cluster has no other driver"
	case len(d.Candidates) == 0: // It may be a second workload of any driver, as during a migration.
		d.Candidates = drivers
	}
}

// Leadership returns who works for a driver with these records.
func (inv *Inventory) Leadership(driver string, records []operations.Record, now time.Time) Leadership {
	return LeadershipOf(driver, inv.LeaderLease(driver), inv.LeasesErr, records, now)
}

// LeaderLease returns the leader lease of a driver, nil for none.
func (inv *Inventory) LeaderLease(driver string) *coordinationv1.Lease {
	return leading(inv.leaderLeases(driver))
}

// leaderLeases returns the leader leases of a driver in all namespaces.
func (inv *Inventory) leaderLeases(driver string) []*coordinationv1.Lease {
	name := election.LeaseName(driver)
	return slices.DeleteFunc(slices.Clone(inv.Leases), func(l *coordinationv1.Lease) bool { return l.Name != name })
}

// SidecarsOf returns the sidecars of a driver; for "" those whose driver is unknown.
func (inv *Inventory) SidecarsOf(driver string) []*Deployed {
	return slices.DeleteFunc(slices.Clone(inv.Sidecars), func(d *Deployed) bool { return d.Driver != driver })
}
