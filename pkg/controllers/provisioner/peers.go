package provisioner

import (
	"context"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// This file answers the questions that the deleter, clone protection and the event recorder have
// about operations. An operation is all CreateVolume calls for one claim, until its
// PersistentVolume exists. It is recorded in a Lease, so that the next process can resume it.

// AwaitRecords blocks until the operations of earlier processes have been read, the store gives up
// on reading them, or ctx ends. The deleter calls it. It is safe for concurrent use.
func (c *Controller) AwaitRecords(ctx context.Context) { c.operations.Ready(ctx) }

// Clones tells the deleter which operations of this or an earlier process are cloning the volume of
// sourceClaim. releasedAt is when that volume was released. Clones is safe for concurrent use.
func (c *Controller) Clones(sourceClaim *corev1.ObjectReference, releasedAt time.Time) (clones []deleteguard.Clone) {
	// Read the operations of earlier processes first. When such an operation is resumed, it gets a
	// state before it is dropped from Recovered, so this order can't miss it.
	plans := c.states.Recovered.PlansFromUID(sourceClaim.UID)
	for _, plan := range append(plans, c.states.PlansFrom(source.ClaimKey(sourceClaim.Namespace, sourceClaim.Name))...) {
		if plan.SourceUID != sourceClaim.UID { // The source is another claim with the same name.
			continue
		}

		clone := deleteguard.Clone{Claim: claimstate.NameOf(plan.Claim)}
		caughtUp := c.cache.CaughtUp(cluster.Claims)
		if claim := c.informers.ClaimByUID(plan.Claim.UID); claimstate.IsBoundOrDeleted(claim) &&
			(claim != nil || caughtUp) {
			// Nobody waits for this clone, so it delays the deletion only for a limited time. A
			// claim that the cache lacks counts as deleted only if the cache has caught up.
			clone.Until = releasedAt.Add(c.retryMax)
		}
		clones = append(clones, clone)
	}

	slices.SortFunc(clones, func(a, b deleteguard.Clone) int { return strings.Compare(a.Claim.String(), b.Claim.String()) })
	return clones
}

// ForSource reports whether this process has an unfinished operation that creates a volume from the
// data source with the given source.Key, even if the operation's claim is deleted. It returns true
// until the operations of earlier processes have been read. It is safe for concurrent use.
func (c *Controller) ForSource(key string) bool {
	return !c.operations.IsReady() || c.states.Recovered.FromSource(key) || c.states.HasSource(key)
}

// ClearForDeletion hastens the clearing of the claim's records for the named volume, and reports
// whether no Lease has one anymore. Until then the volume must not be deleted, because a later
// process would recreate it. It also returns true once the store gives up waiting for the API
// server. An operation for another volume doesn't count, so it can't delay the deletion of a PV
// that the claim was bound to.
//
// If it returns false, the callbacks of OnOperationChange are called when the answer may have
// changed. It is safe for concurrent use.
func (c *Controller) ClearForDeletion(claim types.UID, volumeName string) bool {
	return c.operations.ClearForDeletion(claim, volumeName)
}

// ClearForRetention must be called before the finalizer is removed from a PersistentVolume whose
// reclaim policy was changed to Retain. If it returns an error, the finalizer must stay; see
// operations.Store.ClearForRetention. It is safe for concurrent use.
func (c *Controller) ClearForRetention(pv *corev1.PersistentVolume) error {
	c.endForeignRecords(pv)
	return c.operations.ClearForRetention(pv.Name)
}

// OnOperationChange registers a callback for when the operation of a claim may have ended. It must
// be called before Run.
func (c *Controller) OnOperationChange(changed func(claim types.UID)) {
	c.operationChanged = append(c.operationChanged, changed)
}

// UpcomingVolumes returns the volumes of other claims that may share data with v, and whose
// PersistentVolume is about to be created or isn't cached yet. Call it before you read the cache of
// PersistentVolumes. It is safe for concurrent use.
func (c *Controller) UpcomingVolumes(v provisioning.BackingVolume, claim types.UID) []provisioning.BackingVolume {
	return c.sharing.Upcoming(v, claim)
}

// Circumstances returns what this controller knows about a pending claim that may be rebound to an
// earlier volume. It sends no request, and is safe for concurrent use.
func (c *Controller) Circumstances(claim types.UID) rebind.Circumstances {
	return c.rebinder.Circumstances(claim)
}

// PVExists ends the operation for the volume of pv, and must be called before pv is deleted. An
// operation that continued would recreate the volume or the PersistentVolume afterwards. The caller
// must hold the lock of the volume.
func (c *Controller) PVExists(ctx context.Context, pv *corev1.PersistentVolume) {
	if pv.Spec.ClaimRef == nil || !c.instance.Owns(pv) {
		return
	}
	c.operations.VolumeSaved(pv.Name)

	uid := pv.Spec.ClaimRef.UID
	p := c.newPass(uid)
	uncertain, isUncertain := p.state.(provisioning.Uncertain)
	unsaved, isUnsaved := p.state.(provisioning.Unsaved)
	switch op, isRecovered := c.states.Recovered.Get(uid); {
	case isUncertain && uncertain.Plan.VolumeName() == pv.Name: // An earlier call may have created the volume.
		c.step(ctx, p, provisioning.PVExists{Name: pv.Name})
	case isUnsaved && unsaved.PV.Name == pv.Name &&
		c.settings.IsVolumeOf(pv, uid, provisioning.CSIHandle(unsaved.PV), c.translator):
		// This process was still trying to save a PersistentVolume for the same volume.
		c.step(ctx, p, c.noteSaved(p, unsaved))
	case isRecovered && op.VolumeName == pv.Name && !provisioning.Outstanding(p.state):
		// An earlier process has left the operation, and no worker has resumed it yet.
		c.resumeRecovered(ctx, p, op, pv)
	default:
		return // The claim has no operation for this volume.
	}
	c.claimQueue.Add(uid)
}

// Waiting returns the claims that need a volume now, oldest first. With --node-deployment, it
// returns only those for which this node is selected. It is safe for concurrent use.
func (c *Controller) Waiting() []*corev1.PersistentVolumeClaim {
	var waiting []*corev1.PersistentVolumeClaim
	for _, claim := range c.informers.UnboundClaims() {
		if c.needsVolume(claim) && (c.node == "" || claim.Annotations[wellknown.AnnSelectedNode] == c.node) {
			waiting = append(waiting, claim)
		}
	}
	return waiting
}

func (c *Controller) needsVolume(claim *corev1.PersistentVolumeClaim) bool {
	return c.settings.Need(provisioning.Candidate{
		Claim:      claim,
		Class:      c.cache.Class(volume.ClassName(claim)),
		ExistingPV: c.reader.ExistingPV(claim),
	}).Need == provisioning.NewVolume
}

// Progress returns the claim if it still needs a volume or has an unfinished operation, and otherwise
// nil. calling reports whether a CreateVolume call is running. It is safe for concurrent use.
func (c *Controller) Progress(uid types.UID) (claim *corev1.PersistentVolumeClaim, calling bool) {
	claim = c.informers.ClaimByUID(uid)
	state := c.states.Get(uid)
	if claim == nil || (!provisioning.Outstanding(state) && !c.needsVolume(claim)) {
		return nil, false
	}
	_, calling = state.(provisioning.Creating)
	return claim, calling
}
