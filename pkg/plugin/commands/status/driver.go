package status

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
)

// driver holds the objects of one CSI driver, and builds its section of the report. The objects
// without a known driver are held by a driver with the name locate.NoDriver.
type driver struct {
	// clusterState has the objects of all drivers.
	*clusterState
	view
	name string

	// volumes has the driver's PersistentVolumes, whatever the namespace of their PVC.
	volumes []*corev1.PersistentVolume
	// volumesInView counts the volumes whose PVC is in a namespace that the view shows.
	volumesInView int
	// pvByClaimUID indexes the volumes by the UID in their claimRef.
	pvByClaimUID map[types.UID]*corev1.PersistentVolume
	// waitingPVs has the volumes that wait for deletion. It isn't limited to the view, because a
	// PVC may be waiting for the deletion of a volume from another namespace.
	waitingPVs []*corev1.PersistentVolume

	// waitingClaims has the PVCs in the view that aren't bound, or are being deleted.
	waitingClaims []*corev1.PersistentVolumeClaim
	// claimsBySource indexes the waiting PVCs of all namespaces by source.Key.
	claimsBySource map[string][]*corev1.PersistentVolumeClaim
	// claimsOfDeletedNamespaces has the bound PVCs in the view whose namespace is being deleted.
	claimsOfDeletedNamespaces []waitingObject
	// strandedPods has the pods in the view that can't reach their volumes from any node they select.
	strandedPods []waitingObject
	// ownRecords has the records of this driver's operations.
	ownRecords []operations.Record

	// deletionWaits says why each of waitingPVs waits, by its name. explainDeletions fills it.
	deletionWaits map[string]waits.Wait
	// healthByNode caches the results of healthOn.
	healthByNode map[string]locate.Health
	// cachedServing is the result of serving, or nil before its first call.
	cachedServing *retention.Serving
}

// isRelevant reports whether the driver deserves a section. It is false for a driver that has no
// sidecar and nothing waiting, such as a driver that only mounts volumes.
func (d *driver) isRelevant() bool {
	switch {
	case len(d.waitingClaims) > 0, len(d.strandedPods) > 0, len(d.claimsOfDeletedNamespaces) > 0:
		return true
	case slices.ContainsFunc(d.ownRecords, d.showsRecord):
		return true
	case d.namespace != "":
		// A report about one namespace has only the drivers that the namespace uses.
		return d.volumesInView > 0
	case len(d.waitingPVs) > 0:
		return true
	case d.name == locate.NoDriver:
		return false
	}

	hasSidecar := len(d.SidecarsOf(d.name)) > 0 || d.leadership().Err == nil || d.hasRecentRecord()
	if hasSidecar {
		return true
	}
	// A leader Lease shows that a sidecar has stopped, and a failed list may hide a sidecar.
	mayHaveUnseenSidecar := d.leadership().LeaderLease() != nil || d.Err() != nil
	return mayHaveUnseenSidecar && len(d.volumes) > 0
}

// showsRecord reports whether the view shows the PVC that an operation is for.
func (d *driver) showsRecord(record operations.Record) bool {
	return d.showsNamespace(locate.Described(record).Claim.Namespace)
}

// report builds the driver's section of the report.
func (d *driver) report(rollouts reportedRollouts) driverReport {
	pvsIncomplete := d.pvsErr != nil
	claimsIncomplete := locate.ErrIn(d.namespace, d.claimsErr) != nil
	recordsIncomplete := d.recordsErr != nil

	section := driverReport{Volumes: d.volumesInView, VolumesIncomplete: pvsIncomplete}
	if d.name != locate.NoDriver {
		section.Name = d.name
		section.Sidecar = d.sidecarReport()
	}

	// The deletions come before the PVCs, because a PVC may be waiting for a deletion.
	deletions, polledVolumes := d.explainDeletions()
	section.Deletions = groupByCause(deletions, pvsIncomplete, d.now)
	section.polledVolumes = polledVolumes

	pending, terminating := d.explainClaims()
	delayWarnings := d.deleteDelayWarnings(pending)
	section.WaitingClaims = groupByCause(pending, claimsIncomplete, d.now)
	section.TerminatingClaims = groupByCause(terminating, claimsIncomplete, d.now)
	section.Warnings = slices.Concat(
		d.podExitWarnings(terminating),
		delayWarnings,
		rollouts.warnOnce(d.now, d.SidecarsOf(d.name)...),
		killWarnings(d.now, d.SidecarsOf(d.name)...),
	)

	section.Operations = groupByCause(d.explainOperations(), recordsIncomplete, d.now)
	const podsIncomplete = false // The report never marks the stranded pods as incomplete.
	section.StrandedPods = groupByCause(d.strandedPods, podsIncomplete, d.now)
	section.Next = query.CommandLineOf(section.nextCommand(d.overallHealth()))
	return section
}

// leadership returns what the driver's Leases say about which sidecar serves it.
func (d *driver) leadership() locate.Leadership {
	return d.Leadership(d.name, d.ownRecords)
}

// overallHealth returns the health of all the driver's sidecars together. Unlike healthOn, it
// counts leaders in several namespaces as a fault.
func (d *driver) overallHealth() locate.Health {
	if health, hasSeveralLeaders := d.Rivalry(d.name); hasSeveralLeaders {
		return health
	}
	return d.healthOn(anyNode)
}

// anyNode stands for the node of an object that the sidecar on any node may serve.
const anyNode = ""

// healthOn returns the health of the sidecar that serves a node.
func (d *driver) healthOn(node string) locate.Health {
	if d.name == locate.NoDriver {
		return locate.Health{State: locate.Unknown, Cause: "no driver is known to serve it"}
	}
	if node != anyNode && !d.hasSidecarPerNode() {
		node = anyNode // The same sidecar serves all nodes.
	}

	if _, isCached := d.healthByNode[node]; !isCached {
		d.healthByNode[node] = d.Health(d.name, d.leadership(), node, d.now)
	}
	return d.healthByNode[node]
}

func (d *driver) hasSidecarPerNode() bool {
	return slices.ContainsFunc(d.Sidecars, func(sidecar *locate.Deployed) bool {
		return sidecar.Driver == d.name && sidecar.PerNode()
	})
}

// attempts returns what is known about the sidecar's work on the object with the given UID.
func (d *driver) attempts(uid types.UID, node string) waits.Attempts {
	return waits.Attempts{
		Sidecar:   d.healthOn(node),
		Failure:   waits.LastFailure(d.events[uid]),
		EventsErr: d.eventsErr,
	}
}
