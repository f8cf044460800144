package waits

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// VolumeWaits reports whether a PersistentVolume or its volume waits for its deletion.
func VolumeWaits(pv *corev1.PersistentVolume) bool {
	return pv.DeletionTimestamp != nil || volume.ShouldDelete(pv)
}

// VolumeFacts are what can be seen of a PersistentVolume. OfVolume adds what the records tell to the guard.Facts.
type VolumeFacts struct {
	guard.Facts
	Attempts
	Attachments []*storagev1.VolumeAttachment
	// Records may be those of other volumes too.
	Records []operations.Record
	// RetryMax is --retry-interval-max of the sidecar.
	RetryMax time.Duration
	// IgnoreDelays takes all delete delays to be over, as external-provisioner does.
	IgnoreDelays bool
	// UnseenDelay names a delay that the volume may have although Delay is zero; "" for none.
	UnseenDelay string
}

// OfVolume returns why a PersistentVolume waits, and the verdict of the deleter's guards that this follows from.
func OfVolume(f VolumeFacts) (Wait, guard.Verdict) {
	pv := f.Volume.PV
	released := Wait{}.notBefore(pv.CreationTimestamp.Time, timeOf(pv.Status.LastPhaseTransitionTime), timeOf(pv.DeletionTimestamp)).Since
	if f.IgnoreDelays {
		f.Delay = provisioning.DeletionDelay{}
		for i := range f.Others {
			f.Others[i].Delayed = false
		}
	}
	f.addRecords(released)
	verdict := guard.Judge(f.Facts)
	w := f.describe(verdict).notBefore(released)
	if !f.Delay.Holds(f.Now) { // Only the time after the delay counts.
		w = w.notBefore(f.Delay.Until)
	}
	return w, verdict
}

// addRecords adds the operations that the sidecar has in its memory, as far as their records show them.
func (f *VolumeFacts) addRecords(released time.Time) {
	_, f.Recorded = RecordOf(f.Volume.PV, f.Records)
	for _, record := range f.Records {
		op, ref := record.Operation, f.Volume.PV.Spec.ClaimRef
		if op == nil || ref == nil || record.Finished() || record.Forgotten {
			continue
		}
		claim, orphaned := types.NamespacedName{Namespace: op.Claim.Namespace, Name: op.Claim.Name}, !op.Progress.OrphanedSince.IsZero()
		switch {
		case op.Source.UID != ref.UID:
		case orphaned:
			f.Clones = append(f.Clones, guard.Clone{Claim: claim, Until: released.Add(f.RetryMax)})
		default:
			f.Clones = append(f.Clones, guard.Clone{Claim: claim})
		}
		// The record of an open operation does not tell whether the driver is at work, so only a first call counts.
		upcoming := provisioning.Volume{Name: op.VolumeName, Claim: claim, Directory: directory.OfRequest(op.Request.GetParameters())}
		if !op.Progress.Open && f.Volume.Directory.Same(upcoming.Directory) {
			f.Others = append(f.Others, guard.Other{Volume: upcoming})
		}
	}
}

// describe returns the wait that a verdict means.
func (f *VolumeFacts) describe(v guard.Verdict) Wait {
	pv := f.Volume.PV
	switch kind := v.Guard.Type; {
	case v.Action == guard.Ignore && pv.DeletionTimestamp != nil:
		return waitf(Transient, "Terminating", "it has the finalizers %s, and %v", Enumerate(pv.Finalizers, ", "), v.Cause)
	case v.Action == guard.Ignore:
		return wait(Unknown, ReasonUnknown, v.Cause.Error())
	case v.Action == guard.AwaitDelay && v.Failing:
		return wait(Blocked, "InvalidDeleteDelay", v.Cause.Error())
	case v.Action == guard.AwaitDelay:
		return wait(Intended, "DeleteDelay", v.Cause.Error())
	case kind == guard.VolumeDetached:
		return f.detach()
	case f.Sidecar.State == locate.Down: // The other waits are not the whole cause then.
		return f.outlook()
	case kind == guard.RecordCleared:
		record, _ := RecordOf(pv, f.Records)
		return OfFinished(record, f.Now)
	case v.Failing:
		return wait(Blocked, "VolumeFailedDelete", v.Cause.Error())
	case v.Action != guard.Delete:
		return wait(Transient, guardReasons[kind], v.Cause.Error())
	}
	w := f.outlook()
	if w.Level == Transient && f.UnseenDelay != "" && f.Delay.Until.IsZero() && pv.DeletionTimestamp == nil {
		return wait(Intended, ReasonUnknown, w.Cause+": it may wait for "+f.UnseenDelay)
	}
	return w
}

var guardReasons = map[string]string{
	guard.ClaimDeleted: "ClaimExists", guard.ClonesFinished: "CloneSource", guard.VolumeUnshared: "Shared", guard.DirectoryUnshared: "Shared",
}

// RecordOf returns the record that delays the deletion of the volume.
func RecordOf(pv *corev1.PersistentVolume, records []operations.Record) (operations.Record, bool) {
	for _, r := range records {
		if r.Operation != nil && locate.HasVolume(pv, r.Operation, nil) {
			return r, true
		}
	}
	return operations.Record{}, false
}

// detach returns why the volume is still attached.
func (f *VolumeFacts) detach() Wait {
	const reason = "Attached"
	for _, a := range f.Attachments {
		if failure := a.Status.DetachError; failure != nil {
			return waitf(Blocked, reason, "the volume cannot be detached from node %s (VolumeAttachment %s): %s",
				a.Spec.NodeName, a.Name, failure.Message)
		}
	}
	return waitf(Transient, reason, "the volume is still attached to node %s", f.AttachedTo)
}
