package sweep

import (
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	binder "k8s.io/component-helpers/storage/volume"
)

const deletionFinalizer = "external-provisioner.volume.kubernetes.io/finalizer"

// rival is a model of how external-provisioner deletes volumes. It creates none. It acts on every version
// of a PV, however short-lived, because it never reads a PV again before it calls the driver.
type rival struct {
	started    time.Time
	isRunning  bool
	hasOusted  bool
	isDeleting map[types.UID]bool
}

// rollBack replaces all sidecars with external-provisioner, until everything is repaired.
func rollBack(w *world) bool {
	if !startRival(w) {
		return false
	}
	w.rival.hasOusted = true
	w.killSidecars()
	leases.edit(w, leaderLease, func(lease *coordinationv1.Lease) {
		lease.Spec = coordinationv1.LeaseSpec{
			HolderIdentity:       new("1700000000000-1234-" + driverName),
			LeaseDurationSeconds: new(int32(3600)), // This saves the renewals.
			AcquireTime:          new(metav1.NowMicro()),
			RenewTime:            new(metav1.NowMicro()),
		}
	})
	return true
}

// startRival runs external-provisioner beside the sidecar. Without a delay, nothing is meant to stop it.
func startRival(w *world) bool {
	if w.delay == 0 {
		return false
	}
	w.rival = rival{started: time.Now(), isRunning: true, isDeleting: map[types.UID]bool{}}
	for _, v := range pvs.all(w) {
		w.showToRival(v)
	}
	return true
}

// stopRival ends external-provisioner, and brings back the sidecars that it has replaced.
func (w *world) stopRival() {
	w.rival.isRunning = false
	if !w.rival.hasOusted {
		return
	}
	w.killSidecars() // A fault may have started one, which has been a standby since.
	leases.edit(w, leaderLease, func(lease *coordinationv1.Lease) { lease.Spec.HolderIdentity = new("") })
	w.startSidecar(firstPod)
	if w.story.onNodes {
		w.startSidecar(secondPod)
	}
}

func (w *world) killSidecars() {
	for _, p := range w.processes {
		if p.pod != pluginPod {
			p.kill()
		}
	}
}

// showToRival is called for each version of a PV. The reaction comes later, because a write may be under way.
func (w *world) showToRival(v *pv) {
	if !w.rival.isRunning || !isRivals(v) {
		return
	}
	hasFinalizer := slices.Contains(v.Finalizers, deletionFinalizer)
	isTerminating := v.DeletionTimestamp != nil
	switch {
	case isRetained(v) && hasFinalizer:
		w.after(0, func() { pvs.edit(w, v.Name, removeDeletionFinalizer) })
	case isRetained(v):
	case v.Status.Phase == corev1.VolumeBound && !hasFinalizer && !isTerminating:
		w.after(0, func() { pvs.edit(w, v.Name, addDeletionFinalizer) })
	case v.Status.Phase == corev1.VolumeReleased && (hasFinalizer || !isTerminating) && !w.rival.isDeleting[v.UID]:
		w.rival.isDeleting[v.UID] = true
		w.after(0, func() { w.deleteAsRival(v) })
	}
}

// isRivals reports whether external-provisioner takes the PV for its own.
func isRivals(v *pv) bool {
	provisioner, isNamed := v.Annotations[binder.AnnDynamicallyProvisioned]
	if !isNamed && v.Spec.CSI != nil {
		return v.Spec.CSI.Driver == driverName
	}
	return provisioner == driverName || v.Annotations[binder.AnnMigratedTo] == driverName
}

// deleteAsRival makes one attempt. After a failure, the next one goes by the version that the PV has then.
func (w *world) deleteAsRival(v *pv) {
	place := placeOf(v)
	isAttached := attachments.find(w, func(a *storagev1.VolumeAttachment) bool { return *a.Spec.Source.PersistentVolumeName == v.Name }) != nil
	now := w.api.Version()
	call := &deletion{sent: time.Now(), known: knowledge{now, now, now, now, now, now}, rivalsPV: v, isDueUnderRival: w.isDueUnderRival(v)}
	if !isAttached {
		w.logf("external-provisioner sends DeleteVolume for %s", v.Name)
		w.noteDeleteCall(place, call)
	}
	if !isAttached && !w.refusesDeletion {
		w.erase(place, call)
		pvs.remove(w, v.Name)
		pvs.edit(w, v.Name, removeDeletionFinalizer)
		return
	}

	w.after(time.Second, func() {
		delete(w.rival.isDeleting, v.UID)
		if current := pvs.get(w, v.Name); current != nil {
			w.showToRival(current)
		}
	})
}

func addDeletionFinalizer(v *pv) {
	if !slices.Contains(v.Finalizers, deletionFinalizer) {
		v.Finalizers = append(v.Finalizers, deletionFinalizer)
	}
}

func removeDeletionFinalizer(v *pv) {
	v.Finalizers = slices.DeleteFunc(v.Finalizers, func(finalizer string) bool { return finalizer == deletionFinalizer })
}
