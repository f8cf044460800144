package status

// This file gathers the facts from which package waits explains why a PVC waits.

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// explainClaims returns the driver's waiting PVCs in the view, split into those that wait for a
// volume and those that are being deleted. Call explainDeletions first.
func (d *driver) explainClaims() (pending, terminating []waitingObject) {
	terminating = d.claimsOfDeletedNamespaces
	for _, claim := range d.waitingClaims {
		if claim.DeletionTimestamp == nil {
			pending = append(pending, d.explainClaim(claim))
		} else {
			terminating = append(terminating, d.explainClaim(claim))
		}
	}
	return pending, terminating
}

// explainClaim returns why a PVC waits, and which command tells more.
func (d *driver) explainClaim(claim *corev1.PersistentVolumeClaim) waitingObject {
	facts := d.claimFacts(claim)
	wait, _ := waits.OfClaim(facts)

	// The PVC may be meant for an existing PersistentVolume that nearly fits.
	cause, note := facts.Cluster.WithNearMisses(claim, wait)
	wait.Cause = strings.TrimSuffix(cause+"; "+note, "; ")

	next := explainClaimCommand(claim.Namespace, claim.Name)
	if wait.HeldBy != "" {
		// The root cause is the stuck deletion of that PersistentVolume.
		next = explainVolumeCommand(wait.HeldBy)
	}
	return waitingObject{
		Wait:     wait,
		name:     types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}.String(),
		ownNames: []string{claim.Namespace, claim.Name},
		next:     next,
		claim:    claim,
	}
}

// claimFacts returns what the cluster state shows about a PVC and the objects that it depends on.
func (d *driver) claimFacts(claim *corev1.PersistentVolumeClaim) waits.ClaimFacts {
	// A PVC that names no volume may already have a PersistentVolume that refers to it.
	pv := d.pvByClaimUID[claim.UID]
	if claim.Spec.VolumeName != "" {
		pv = d.pvs[claim.Spec.VolumeName]
	}

	facts := waits.ClaimFacts{
		Claim:               claim,
		Driver:              d.name,
		Sidecar:             d.healthOn(volume.SelectedNode(claim)),
		Events:              d.events[claim.UID],
		EventsErr:           locate.ErrIn(claim.Namespace, d.eventsErr),
		NodeSelected:        cluster.NodeSelected(claim),
		Class:               d.Classes[volume.ClassName(claim)],
		ClassErr:            d.ClassesErr,
		PV:                  pv,
		PVErr:               d.pvsErr,
		Deletion:            d.deletionWaitOf,
		MaxCreatesPerSource: d.maxCreatesPerSource(),
		Rebind:              d.rebindDecision(claim),
		NamespaceErr:        d.namespaces[claim.Namespace].err,
		PublishesCapacity:   d.publishesCapacity(),
		Cluster:             &d.onDemand.Cluster,
		Clones:              d.claimsBySource[source.ClaimKey(claim.Namespace, claim.Name)],
		Records:             d.ownRecords,
		RecordsErr:          d.recordsErr,
	}
	if waits.NeedsOriginal(claim, pv) {
		original := deleteguard.ClaimOf(pv)
		facts.Original = d.claims[original]
		facts.OriginalErr = locate.ErrIn(original.Namespace, d.claimsErr)
	}
	facts.Pods, facts.PodsErr = facts.Cluster.PodsOf(claim)
	return facts
}
