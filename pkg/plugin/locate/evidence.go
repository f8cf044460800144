package locate

import (
	"slices"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// This file looks for direct evidence of the driver that a sidecar serves: the Leases that its pods
// hold or held, and the names of drivers in its pod spec.

// assignByEvidence discards the sidecar's earlier assignment, and sets its Driver if there is
// evidence for exactly one. drivers are the names that other objects have revealed so far.
func (inv *Inventory) assignByEvidence(sidecar *Deployed, drivers sets.Set[string]) {
	sidecar.Driver = ""
	sidecar.Evidence = ""
	sidecar.Candidates = nil
	sidecar.Lease = nil
	sidecar.Guessed = false

	// If a pod has several sidecars, neither a Lease nor the rest of the pod spec tells which of the
	// containers serves a driver.
	if sidecar.SharesPod() {
		if named := workload.NamedBy(sidecar.Container, drivers); len(named) == 1 {
			sidecar.Driver = sets.List(named)[0]
			sidecar.Evidence = "its container names it"
		}
		return
	}

	fromLeases := inv.leaseEvidenceFor(sidecar, drivers)
	sidecar.Driver, sidecar.Evidence = chooseDriver(fromLeases, sidecar.Names(drivers))
	if sidecar.Driver == "" {
		sidecar.Lease = fromLeases.unmatchedLease
		sidecar.leaseAsOf = inv.LeasesAsOf
	}
}

// chooseDriver returns the driver that the strongest unambiguous evidence points to, and that
// evidence in words. Both are empty if there is none. inPodSpec are the drivers in the pod spec.
func chooseDriver(fromLeases leaseEvidence, inPodSpec sets.Set[string]) (driver, evidence string) {
	const byLeases = "its pods hold or held the Leases of that driver"

	inBoth := fromLeases.listed.Intersection(inPodSpec)
	switch {
	case len(fromLeases.listed) == 1:
		return sets.List(fromLeases.listed)[0], byLeases
	case len(inBoth) == 1:
		return sets.List(inBoth)[0], byLeases
	case len(inPodSpec) == 1:
		return sets.List(inPodSpec)[0], "the pod spec names it"
	case len(fromLeases.unlisted) == 1:
		return sets.List(fromLeases.unlisted)[0], byLeases
	}
	return "", ""
}

// leaseEvidence is what the Leases that a sidecar's pods hold or held say about its driver.
type leaseEvidence struct {
	// listed are the drivers of those Leases that other objects name too.
	listed sets.Set[string]
	// unlisted are the drivers that no other object names, for example because they have no
	// StorageClass yet, or only one with a misspelt provisioner.
	unlisted sets.Set[string]
	// unmatchedLease is a leader Lease that belongs to no listed driver, or nil.
	unmatchedLease *coordinationv1.Lease
}

// leaseEvidenceFor examines the Leases that the sidecar's pods hold or held.
func (inv *Inventory) leaseEvidenceFor(sidecar *Deployed, drivers sets.Set[string]) leaseEvidence {
	driverByLeaseName := map[string]string{}
	for driver := range drivers {
		driverByLeaseName[election.LeaseName(driver)] = driver
	}

	found := leaseEvidence{listed: sets.New[string](), unlisted: sets.New[string]()}
	for _, lease := range inv.Leases {
		if !sidecar.isLastHolderOf(lease) {
			continue
		}
		// A record has its driver in a label, whereas a leader Lease is named after its driver.
		recordDriver := lease.Labels[wellknown.LabelOperationsOf]
		leaderDriver := driverByLeaseName[lease.Name]
		switch {
		case drivers.Has(recordDriver):
			found.listed.Insert(recordDriver)
		case leaderDriver != "":
			found.listed.Insert(leaderDriver)
		case !election.IsOwnProgram(LastHolder(lease)):
			// Only a Lease that this program holds counts as evidence of an unlisted driver.
		case recordDriver != "":
			found.unlisted.Insert(recordDriver)
		case !sidecar.PerNode():
			// This is a leader Lease. In node deployment, it would only be that of the node cleanup.
			found.unmatchedLease = lease
			found.unlisted.Insert(sidecar.DriversWithLease(lease.Name)...)
		}
	}
	return found
}

// isLastHolderOf reports whether a present or earlier pod of the sidecar holds the Lease, or was
// the last to hold it.
func (d *Deployed) isLastHolderOf(lease *coordinationv1.Lease) bool {
	if lease.Namespace != d.LeaseNamespace() {
		return false
	}
	holder := LastHolder(lease)
	isHolder := func(pod *corev1.Pod) bool { return workload.Holds(pod, holder) }
	return d.Held(holder) || slices.ContainsFunc(d.Pods, isHolder)
}
