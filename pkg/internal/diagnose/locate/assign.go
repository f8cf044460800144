package locate

import (
	"cmp"
	"slices"
	"strings"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/election"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// Assign finds the driver of each sidecar, and returns all drivers. Only a socket would tell for certain. others are the
// drivers that the caller knows from claims and PersistentVolumes.
func (inv *Inventory) Assign(others ...string) sets.Set[string] {
	classed := sets.New[string]()
	for _, class := range inv.Classes {
		classed.Insert(driverOfProvisioner(class.Provisioner))
	}
	drivers := classed.Union(inv.Registered).Insert(others...).Delete(NoDriver)
	var unassigned []*Deployed
	served := sets.New[string]()
	for _, d := range inv.Sidecars {
		if d.Driver = inv.evidentDriver(d, drivers); d.Driver == "" {
			unassigned = append(unassigned, d)
		} else {
			served.Insert(d.Driver)
		}
	}
	if len(unassigned) == 1 && inv.Err() == nil {
		unassigned[0].Driver = inv.remainingDriver(unassigned[0], classed.Difference(served))
	}
	return drivers.Union(served)
}

// evidentDriver returns the driver whose Leases the pods hold or held, else the one that they name; "" for none.
func (inv *Inventory) evidentDriver(d *Deployed, drivers sets.Set[string]) string {
	byLease := map[string]string{}
	for driver := range drivers {
		byLease[election.LeaseName(driver)] = driver
	}
	led, unlisted := sets.New[string](), sets.New[string]()
	for _, lease := range inv.Leases {
		holder := LastHolder(lease)
		if lease.Namespace != d.LeaseNamespace() || d.Holder(holder) == nil && !d.Held(holder) {
			continue
		}
		label := lease.Labels[wellknown.LabelOperationsOf]
		switch {
		case drivers.Has(label):
			led.Insert(label)
		case byLease[lease.Name] != "":
			led.Insert(byLease[lease.Name])
		case election.IsOwnProgram(holder): // no object names the driver, as when its only class is misspelt
			unlisted.Insert(cmp.Or(label, lease.Name))
		}
	}
	named := d.Names(drivers)
	for _, candidates := range []sets.Set[string]{led, led.Intersection(named), named} {
		if len(candidates) == 1 {
			return sets.List(candidates)[0]
		}
	}
	if len(unlisted) > 0 { // a label has the dots that the name of a lease lacks, and sorts after it
		return slices.Max(sets.List(unlisted))
	}
	return ""
}

// remainingDriver returns which of the drivers without a sidecar the only sidecar without a driver serves, "" if unknown.
func (inv *Inventory) remainingDriver(d *Deployed, drivers sets.Set[string]) string {
	for _, fits := range []func(string) bool{
		func(driver string) bool {
			lease := inv.LeaderLease(driver)
			return lease != nil && lease.Namespace == d.LeaseNamespace()
		},
		func(driver string) bool {
			return inv.Registered.Has(driver) || len(inv.Registered) == 0 && mayBeCSI(driver)
		},
	} {
		if found := slices.DeleteFunc(sets.List(drivers), func(driver string) bool { return !fits(driver) }); len(found) == 1 {
			return found[0]
		}
	}
	return ""
}

func mayBeCSI(provisioner string) bool { return !strings.Contains(provisioner, "/") }

// LeaderLease returns the leader lease of a driver, nil for none.
func (inv *Inventory) LeaderLease(driver string) *coordinationv1.Lease {
	name := election.LeaseName(driver)
	return newest(slices.DeleteFunc(slices.Clone(inv.Leases), func(l *coordinationv1.Lease) bool { return l.Name != name }))
}

// SidecarsOf returns the sidecars of a driver; for "" those whose driver is unknown.
func (inv *Inventory) SidecarsOf(driver string) []*Deployed {
	return slices.DeleteFunc(slices.Clone(inv.Sidecars), func(d *Deployed) bool { return d.Driver != driver })
}

// LastHolder returns the holderIdentity of a lease, or the one before its release; "" if unknown.
func LastHolder(lease *coordinationv1.Lease) string {
	return cmp.Or(holderOf(lease), lease.Annotations[wellknown.AnnLastHolder])
}
