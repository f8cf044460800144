package rebinder

import (
	"cmp"
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file has the informer handlers for StorageClasses that keep the volumes of deleted claims,
// either for a delete delay or to rebind them to a recreated claim with the same name.

// WaitingClaims finds the claims that aren't Bound, including those that name no provisioner yet. A
// claim can thus get its earlier volume before Kubernetes has handed it over to this driver.
type WaitingClaims interface {
	OnWaitingClaim(cluster.Handler[*corev1.PersistentVolumeClaim]) (synced func() bool, err error)
	WaitingClaimsOf(class string) []*corev1.PersistentVolumeClaim
}

// OnClass queues the pending claims of a class that rebinds, or that did so before the change.
func (r *Rebinder) OnClass(ctx context.Context, old, now *storagev1.StorageClass) {
	keepsVolumes := rebind.KeepsVolumes(r.reader.Settings, old) || rebind.KeepsVolumes(r.reader.Settings, now)
	if !keepsVolumes {
		return
	}

	// The handler for waiting claims also sees the claims of other drivers, so it isn't registered
	// until a class rebinds or has a delete delay.
	r.memory.registerOnce.Do(func() {
		if _, err := r.waitingClaims.OnWaitingClaim(r.onWaitingClaim); err != nil {
			klog.FromContext(ctx).V(2).Info("Not watching pending PVCs, the caches have stopped", "reason", err.Error())
		}
	})

	if !rebind.Applies(r.reader.Settings, old) && !rebind.Applies(r.reader.Settings, now) {
		return
	}
	r.memory.inUse.Store(true)
	for _, claim := range r.waitingClaims.WaitingClaimsOf(cmp.Or(now, old).Name) {
		r.watchAndQueue(claim)
	}
}

// onWaitingClaim handles a change of a claim that isn't Bound, or wasn't Bound before the change.
func (r *Rebinder) onWaitingClaim(old, now *corev1.PersistentVolumeClaim) {
	if now == nil {
		r.memory.forget(old.UID)
		return
	}

	selected := volume.SelectedNode(now)
	ofOtherNode := r.reader.Node != "" && selected != "" && selected != r.reader.Node
	switch {
	case rebind.IsBound(now):
		r.onBound(old)
	case ofOtherNode, !r.reader.Settings.Ours(now), now.Spec.VolumeName != "":
		// The provisioner's own handler skips a claim that names another node, doesn't name this
		// driver yet, or names a volume. Such a claim may still get an earlier volume.
		r.queueIfRebinding(now)
	}
}

// onBound queues a claim that has become Bound, so that Conclude reports on its earlier volumes.
// beforeBound is the last version of the claim that wasn't Bound.
func (r *Rebinder) onBound(beforeBound *corev1.PersistentVolumeClaim) {
	if rebind.KeepsVolumes(r.reader.Settings, r.reader.Cache.Class(volume.ClassName(beforeBound))) {
		r.memory.watch(beforeBound)
	}
	if r.memory.update(beforeBound.UID, func(w *watchedClaim) { w.beforeBound = beforeBound }) {
		r.claimQueue.Add(beforeBound.UID)
	}
}

// OnPV queues the claims that may get the changed PersistentVolume, or may have waited for it.
func (r *Rebinder) OnPV(old, now *corev1.PersistentVolume) {
	r.memory.forgetReleased(now)
	if !r.memory.inUse.Load() { // No class rebinds. OnClass queues the claims once one does.
		return
	}

	if isResync := old == now; !isResync {
		r.memory.pvChanged.Store(new(time.Now()))
	}
	for _, pv := range [...]*corev1.PersistentVolume{old, now} {
		if pv != nil && pv.Spec.ClaimRef != nil && r.classRebinds(storagehelpers.GetPersistentVolumeClass(pv)) {
			r.queueIfRebinding(r.reader.Cache.Claim(pv.Spec.ClaimRef.Namespace, pv.Spec.ClaimRef.Name))
		}
	}
}

// queueIfRebinding queues the claim, which may be nil, if it waits for a volume and its class rebinds.
func (r *Rebinder) queueIfRebinding(claim *corev1.PersistentVolumeClaim) {
	if rebind.IsWaiting(claim) && r.classRebinds(volume.ClassName(claim)) {
		r.watchAndQueue(claim)
	}
}

func (r *Rebinder) watchAndQueue(claim *corev1.PersistentVolumeClaim) {
	// A claim with an unfinished CreateVolume operation isn't queued, because it would repeat its
	// call before the end of its backoff.
	if !r.states.HasOperation(claim.UID) {
		r.memory.watch(claim)
		r.claimQueue.Add(claim.UID)
	}
}

func (r *Rebinder) classRebinds(name string) bool {
	return rebind.Applies(r.reader.Settings, r.reader.Cache.Class(name))
}

// cachedClaim returns the cached claim with this name and UID, whichever provisioner it names, or nil.
func (r *Rebinder) cachedClaim(name types.NamespacedName, uid types.UID) *corev1.PersistentVolumeClaim {
	if claim := r.reader.Cache.Claim(name.Namespace, name.Name); claim != nil && claim.UID == uid {
		return claim
	}
	return nil
}

// Forget is called when the provisioner can't find a claim. It forgets the claim only if the claim
// is really gone, because the provisioner also can't find a claim that names no provisioner yet.
func (r *Rebinder) Forget(uid types.UID) {
	if name := r.memory.get(uid).name; name.Name != "" && r.cachedClaim(name, uid) == nil {
		r.memory.forget(uid)
	}
}

// OnClaimDeleted remembers the PV of a deleted claim if the cache doesn't show that the two were
// bound. The PV may just have been saved or bound. If the Rebinder overlooked that PV, the next
// claim with the same name would get an empty volume.
func (r *Rebinder) OnClaimDeleted(deleted *corev1.PersistentVolumeClaim) {
	if deleted.Spec.VolumeName == "" {
		return
	}
	pv := r.reader.Cache.PV(deleted.Spec.VolumeName)
	showsBinding := pv != nil && pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID == deleted.UID

	// The claim's own class isn't checked, because a chart may have removed it along with the claim.
	mayBeMissed := r.memory.inUse.Load() && !showsBinding
	if r.reader.Node != "" {
		// With --node-deployment, the cache drops the Bound PVs of other nodes, and doesn't list
		// them again when their class begins to rebind. So the cache can be relied on for this PV
		// only if it shows the PV as Released.
		class := r.reader.Cache.Class(volume.ClassName(deleted))
		ofOtherDriver := class != nil && !r.reader.Settings.Serves(class.Provisioner)
		showsRelease := showsBinding && pv.Status.Phase == corev1.VolumeReleased
		mayBeMissed = !ofOtherDriver && !showsRelease
	}
	if mayBeMissed {
		r.memory.setUncached(deleted)
	}
}
