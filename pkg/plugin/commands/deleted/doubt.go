package deleted

import (
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	pkgvolume "github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Retain prevents a deletion, but doesn't undo one that has begun. This file finds the signs of such
// a deletion on the PV itself, so that every run of undelete sees them.

// retainManager is the field manager with which undelete sets Retain, and nothing else. Later runs
// and releases recognize the write by this name. It can't be fieldManager, which means that the
// object's managedFields have yet to be restored.
const retainManager = "csi-provisioner-retain"

// unconfirmedReservation is the doubt about a volume without Retain whose countdown may have ended
// before it was reserved.
const unconfirmedReservation = "nothing shows that it was reserved during a delete delay"

// lastingDoubt returns why the data may be gone whatever the PV's reclaim policy is now, or "".
func (v *volume) lastingDoubt(now time.Time) string {
	switch {
	case v.deletionSent():
		return waits.DescribeSent(v.pv)
	case deleteguard.Retains(v.pv) && v.awaitsDetach() && v.isDetachCertainlyAwaited():
		// No deletion can have begun while the volume is attached, and Retain prevents a later one.
		return ""
	case v.hasDoubtedRelease():
		return "its deletion may have begun before it got the reclaim policy Retain"
	case !v.receipt().isDoubtful():
		return v.lateRetainDoubt()
	case !v.receipt().Released.IsZero() && v.safetyOfDelay(now).covers(v.countdownStoppedAt(now)):
		// The run that wrote the receipt had a doubt only because a read failed.
		return ""
	case deleteguard.Retains(v.pv):
		return "its deletion may have begun before an earlier undelete reserved it"
	}
	return unconfirmedReservation
}

// lateRetainDoubt returns a doubt if a volume got Retain after its release, when a sidecar may
// already have begun to delete it without leaving a trace. Otherwise it returns "".
func (v *volume) lateRetainDoubt() string {
	write := retainWriteOf(v.pv)
	releasedAt := v.pv.Status.LastPhaseTransitionTime
	// Both times have whole seconds. A script that sets Retain and then deletes the PVC often does
	// both within one, so equal times don't count.
	if write == nil || !pkgvolume.ShowsRelease(v.pv) || !releasedAt.Before(write.Time) {
		return ""
	}

	// A rollback sets Retain on released volumes, but does so before external-provisioner starts.
	since := v.driver.originalServesSince(releasedAt.Time)
	switch {
	case !write.Time.After(since), isShieldUnbroken(v.pv), v.wasUnshieldedByHand():
		return ""
	case write.Manager == retainManager && v.mayBeErasedByRival():
		return rivalDoubt
	case write.Manager == retainManager:
		// undelete sets Retain on a released volume only while an attachment keeps it.
		return ""
	case since.IsZero() || !v.driver.objects.Settings.OursPV(v.pv):
		return ""
	}
	return "it got the reclaim policy Retain only at " + write.Time.UTC().Format(time.RFC3339) +
		", after its release, and external-provisioner deletes a released volume immediately"
}

// retainWriteOf returns the entry of managedFields that shows when the PV got Retain, or nil if there
// is none. The time of an entry with further fields may be that of another write, and so may the time
// of a server-side apply.
func retainWriteOf(pv *corev1.PersistentVolume) *metav1.ManagedFieldsEntry {
	const onlyPolicy = `{"f:spec":{"f:persistentVolumeReclaimPolicy":{}}}`
	i := slices.IndexFunc(pv.ManagedFields, func(entry metav1.ManagedFieldsEntry) bool {
		return entry.Operation == metav1.ManagedFieldsOperationUpdate && entry.FieldsV1.GetRawString() == onlyPolicy
	})
	if i < 0 || !deleteguard.Retains(pv) {
		return nil
	}
	return &pv.ManagedFields[i]
}

// originalServesSince returns when external-provisioner began to serve the driver. It returns the
// zero time unless that program is known to have run at the given time or later.
func (d *driver) originalServesSince(from time.Time) time.Time {
	// The Lease counts even if it has expired, because an administrator may well stop the sidecar
	// after an accident.
	lease := ptr.Deref(d.leaderLease, coordinationv1.Lease{})
	holder := ptr.Deref(lease.Spec.HolderIdentity, "")
	isHeldByOriginal := holder != "" && !election.IsOwnProgram(holder) && lease.Spec.AcquireTime != nil
	if isHeldByOriginal && locate.Expiry(&lease).After(from) {
		return lease.Spec.AcquireTime.Time
	}

	if !d.serving.IsOriginal() || len(d.pods) == 0 {
		return time.Time{}
	}
	byAge := func(a, b *corev1.Pod) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) }
	return slices.MinFunc(d.pods, byAge).CreationTimestamp.Time
}

// doubtAbout returns why the volume's data may be gone in spite of Retain or a claim, or "". That
// includes what only this run has noticed.
func (s *clusterState) doubtAbout(v *volume) string {
	if doubt := s.doubts[v.pv.Name]; doubt != "" {
		return doubt
	}
	return v.lastingDoubt(s.now)
}
