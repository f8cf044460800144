package sweep

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	binder "k8s.io/component-helpers/storage/volume"
)

const (
	pvProtection  = "kubernetes.io/pv-protection"
	pvcProtection = "kubernetes.io/pvc-protection"
)

// runKubernetes makes one write each millisecond, so that the sidecar sees every state in between.
func (w *world) runKubernetes() {
	for {
		select {
		case <-w.changed:
		case <-w.ctx.Done():
			return
		}
		w.mu.Lock()
		w.sleep(time.Millisecond)
		lagging := time.Until(w.binderResumes)
		w.sleep(lagging)
		wrote := slices.ContainsFunc(pvs.all(w), w.syncPV) ||
			slices.ContainsFunc(pvcs.all(w), w.syncPVC) ||
			slices.ContainsFunc(capacities.all(w), w.collectGarbage)
		if wrote && lagging > 0 {
			w.noteEffect(bindingDelayed)
		}
		w.mu.Unlock()
	}
}

// collectGarbage deletes an object whose owner is gone.
func (w *world) collectGarbage(object *capacity) bool {
	_, isOwnerGone := w.ownersDeleted[ownerOf(object)]
	return isOwnerGone && capacities.remove(w, object.Name)
}

// protect adds a protection finalizer, or removes it from a deleted object that isn't in use.
func (k kind[T]) protect(w *world, object T, finalizer string, inUse bool) bool {
	index := slices.Index(object.GetFinalizers(), finalizer)
	terminating := object.GetDeletionTimestamp() != nil
	switch {
	case !terminating && index < 0:
		return k.edit(w, object.GetName(), func(o T) { o.SetFinalizers(append(o.GetFinalizers(), finalizer)) })
	case terminating && index >= 0 && !inUse:
		return k.edit(w, object.GetName(), func(o T) { o.SetFinalizers(slices.Delete(o.GetFinalizers(), index, index+1)) })
	}
	return false
}

// claimOf returns the PVC with the UID in the PV's claimRef, or nil.
func (w *world) claimOf(v *pv) *pvc {
	return pvcs.find(w, func(c *pvc) bool { return v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID == c.UID })
}

// syncPV leaves a Released PV alone, as Kubernetes does if its provisioner doesn't begin with kubernetes.io/.
func (w *world) syncPV(v *pv) bool {
	if pvs.protect(w, v, pvProtection, v.Status.Phase == corev1.VolumeBound) {
		return true
	}

	claim := w.claimOf(v)
	switch {
	case v.Spec.ClaimRef == nil || v.Spec.ClaimRef.UID == "":
		return w.setPhase(v, corev1.VolumeAvailable)
	case claim == nil:
		return w.setPhase(v, corev1.VolumeReleased)
	case claim.Spec.VolumeName == "" || claim.Spec.VolumeName == v.Name:
		return false
	case metav1.HasAnnotation(v.ObjectMeta, binder.AnnDynamicallyProvisioned) && !isRetained(v):
		// Its PVC is bound to another volume. Kubernetes doesn't look at the name of the provisioner here.
		return w.setPhase(v, corev1.VolumeReleased)
	}
	return pvs.edit(w, v.Name, func(v *pv) { v.Spec.ClaimRef.UID = "" })
}

// isReclaimed reports whether the sidecar is to delete the volume once it is released.
func isReclaimed(v *pv) bool { return isProvisioned(v) && !isRetained(v) }

func isProvisioned(v *pv) bool {
	return strings.TrimPrefix(v.Annotations[binder.AnnDynamicallyProvisioned], shieldPrefix) == driverName
}

func isRetained(v *pv) bool {
	return v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
}

func (w *world) setPhase(v *pv, phase corev1.PersistentVolumePhase) bool {
	return v.Status.Phase != phase && pvs.edit(w, v.Name, func(v *pv) {
		v.Status.Phase = phase
		v.Status.LastPhaseTransitionTime = new(metav1.Now().Rfc3339Copy())
	})
}

func (w *world) syncPVC(c *pvc) bool {
	if pvcs.protect(w, c, pvcProtection, pods.get(w, c.Name) != nil) {
		return true
	}

	v := w.match(c)
	switch {
	case v != nil:
		return w.bind(v, c)
	case c.Status.Phase == corev1.ClaimBound:
		return pvcs.edit(w, c.Name, func(c *pvc) { c.Status.Phase = corev1.ClaimLost })
	case c.Spec.VolumeName != "" || c.Annotations[binder.AnnStorageProvisioner] != "" || classes.get(w, className) == nil:
		return false
	}
	return pvcs.edit(w, c.Name, func(c *pvc) {
		metav1.SetMetaDataAnnotation(&c.ObjectMeta, binder.AnnStorageProvisioner, driverName)
	})
}

// match returns the PV that the PVC has or can get, or nil.
func (w *world) match(c *pvc) *pv {
	if c.Spec.VolumeName == "" {
		v, _ := binder.FindMatchingVolume(c, pvs.all(w), nil, nil, false, true)
		return v
	}

	v := pvs.get(w, c.Spec.VolumeName)
	wasBound := c.Annotations[binder.AnnBindCompleted] != ""
	switch {
	case v == nil:
		return nil
	case v.Spec.ClaimRef == nil && v.DeletionTimestamp == nil, v.Spec.ClaimRef == nil && wasBound:
		return v
	case w.claimOf(v) == c, !wasBound && binder.IsVolumeBoundToClaim(v, c):
		return v
	}
	return nil
}

// bind makes the next of the four writes of a binding.
func (w *world) bind(v *pv, c *pvc) bool {
	switch {
	case w.claimOf(v) != c:
		return pvs.edit(w, v.Name, func(v *pv) { v.Spec.ClaimRef = claimRef(c.Name, c.UID) })
	case v.Status.Phase != corev1.VolumeBound:
		return w.setPhase(v, corev1.VolumeBound)
	case c.Annotations[binder.AnnBindCompleted] == "":
		return pvcs.edit(w, c.Name, func(c *pvc) {
			if c.Spec.VolumeName == "" {
				metav1.SetMetaDataAnnotation(&c.ObjectMeta, binder.AnnBoundByController, "yes")
			}
			c.Spec.VolumeName = v.Name
			metav1.SetMetaDataAnnotation(&c.ObjectMeta, binder.AnnBindCompleted, "yes")
		})
	case c.Status.Phase != corev1.ClaimBound:
		w.useVolume(v, c)
		return pvcs.edit(w, c.Name, func(c *pvc) {
			c.Status.Phase = corev1.ClaimBound
			c.Status.Capacity = v.Spec.Capacity
		})
	}
	return false
}

func claimRef(name string, uid types.UID) *corev1.ObjectReference {
	return &corev1.ObjectReference{APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: namespace, Name: name, UID: uid}
}
