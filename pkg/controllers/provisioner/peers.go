package provisioner

import (
	"context"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/optional"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// This file answers the questions of the deleter, the protection of clone sources, and the event recorder.

var _ optional.CloneOperations = (*Controller)(nil)

// AwaitRecords returns when the operations of earlier processes are read, when that is given up, or when ctx ends. It is
// for the deleter. Safe for concurrent use.
func (c *Controller) AwaitRecords(ctx context.Context) { c.operations.Ready(ctx) }

// Clones returns the operations that copy the volume of a claim, those of earlier processes included. released is when
// that volume was released. It is for the deleter. Safe for concurrent use.
func (c *Controller) Clones(of *corev1.ObjectReference, released time.Time) (clones []guard.Clone) {
	// The recovered operations come first, because they get their state before they are dropped.
	plans := c.states.Recovered.Copying(of.UID)
	for _, plan := range append(plans, c.states.PlansFrom(source.ClaimKey(of.Namespace, of.Name))...) {
		if plan.SourceUID != of.UID { // a later claim has the name of the source
			continue
		}
		clone := guard.Clone{Claim: claimstate.NameOf(plan.Claim)}
		caughtUp := c.cache.CaughtUp(cluster.Claims)
		if claim := c.informers.ClaimByUID(plan.Claim.UID); claimstate.IsBoundOrDeleted(claim) && (claim != nil || caughtUp) {
			clone.Until = released.Add(c.retryMax)
		}
		clones = append(clones, clone)
	}
	slices.SortFunc(clones, func(a, b guard.Clone) int { return strings.Compare(a.Claim.String(), b.Claim.String()) })
	return clones
}

// ForSource reports whether this process has an outstanding operation that creates a volume from the source with that
// source.Key, even if its claim is deleted. It returns true until the operations of earlier processes are read. Safe
// for concurrent use.
func (c *Controller) ForSource(key string) bool {
	return !c.operations.IsReady() || c.states.Recovered.FromSource(key) || c.states.HasSource(key)
}

// OperationEnded reports whether no Lease records the operation that created the volume of the claim. Until then the
// volume must not be deleted, since a later process would create it again. It also returns true when waiting for the
// API server is given up. If it returns false, the functions of OnOperationChange are called when that may have
// changed. Safe for concurrent use.
func (c *Controller) OperationEnded(claim types.UID) bool { return c.operations.Ended(claim) }

// VolumeEnded is OperationEnded for the operation of the claim that has this volume name. An orphaned one does not hold
// back the PersistentVolume that its claim was bound to.
func (c *Controller) VolumeEnded(claim types.UID, volumeName string) bool {
	return c.operations.VolumeEnded(claim, volumeName)
}

// Retain must return nil before a PersistentVolume that was changed to Retain loses its finalizer; see
// operations.Store.Retain. Safe for concurrent use.
func (c *Controller) Retain(pv *corev1.PersistentVolume) error {
	c.endForeignRecords(pv)
	return c.operations.Retain(pv.Name)
}

// OnOperationChange registers a function that is called when the operation of a claim may have ended. It must be called
// before Run.
func (c *Controller) OnOperationChange(changed func(claim types.UID)) {
	c.operationChanged = append(c.operationChanged, changed)
}

// UpcomingVolumes returns the volumes of other claims that are about to get a PersistentVolume, or whose
// PersistentVolume the cache does not have yet, and that may have the data of v. Call it before the cache is read.
// Safe for concurrent use.
func (c *Controller) UpcomingVolumes(v provisioning.Volume, claim types.UID) []provisioning.Volume {
	return c.sharing.Upcoming(v, claim)
}

// UnsavedPV returns the name of a PersistentVolume of another claim that is about to be created for the volume with the
// handle; "" if there is none. Safe for concurrent use.
func (c *Controller) UnsavedPV(handle string, claim types.UID) string {
	if upcoming := c.UpcomingVolumes(provisioning.Volume{Handle: handle}, claim); len(upcoming) > 0 {
		return upcoming[0].Name
	}
	return ""
}

// Circumstances returns what this controller knows about a pending claim that may get an earlier volume. It sends no
// request. Safe for concurrent use.
func (c *Controller) Circumstances(claim types.UID) rebind.Circumstances {
	return c.rebinder.Circumstances(claim)
}

// PVExists must be called before a PersistentVolume is deleted. It ends the operation of its volume, which would create
// the volume or the PersistentVolume again afterwards. The caller holds the lock of the volume.
func (c *Controller) PVExists(ctx context.Context, pv *corev1.PersistentVolume) {
	if pv.Spec.ClaimRef == nil || !c.instance.Owns(pv) {
		return
	}
	c.operations.VolumeSaved(pv.Name)
	uid := pv.Spec.ClaimRef.UID
	p := c.newPass(uid)
	open, isOpen := p.state.(provisioning.Uncertain)
	unsaved, isUnsaved := p.state.(provisioning.Unsaved)
	switch op, recovered := c.states.Recovered.Get(uid); {
	case isOpen && open.Plan.VolumeName() == pv.Name:
		c.step(ctx, p, provisioning.PVExists{Name: pv.Name})
	case isUnsaved && unsaved.PV.Name == pv.Name &&
		c.settings.IsVolumeOf(pv, uid, provisioning.CSIHandle(unsaved.PV), c.translator):
		c.step(ctx, p, c.saved(p, unsaved))
	case recovered && op.VolumeName == pv.Name && !provisioning.Outstanding(p.state):
		c.resumeRecovered(ctx, p, op, pv)
	default:
		return
	}
	c.claims.Add(uid)
}

// Waiting returns the claims that need a volume now, the oldest first. In node deployment it returns only those for
// which this node is selected. Safe for concurrent use.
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
		Claim: claim, Class: c.cache.Class(volume.ClassName(claim)), ExistingPV: c.reader.ExistingPV(claim),
	}).Need == provisioning.NewVolume
}

// Progress returns the claim with that UID if it still needs a volume or has an outstanding one, otherwise nil. calling
// reports whether a CreateVolume call is running. Safe for concurrent use.
func (c *Controller) Progress(uid types.UID) (claim *corev1.PersistentVolumeClaim, calling bool) {
	claim = c.informers.ClaimByUID(uid)
	state := c.states.Get(uid)
	if claim == nil || (!provisioning.Outstanding(state) && !c.needsVolume(claim)) {
		return nil, false
	}
	_, calling = state.(provisioning.Creating)
	return claim, calling
}
