package waits

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// VolumeWaits reports whether a PersistentVolume or its volume waits for its deletion.
func VolumeWaits(pv *corev1.PersistentVolume) bool {
	return pv.DeletionTimestamp != nil || volume.ShouldDelete(pv)
}

// VolumeFacts are what can be seen of a PersistentVolume. OfVolume adds what the records tell to the Objects.
type VolumeFacts struct {
	Objects guard.Objects
	Volume  provisioning.Volume
	Now     time.Time
	Attempts
	// Attachments are those of the volume, with their status.
	Attachments []*storagev1.VolumeAttachment
	// Records may be those of other volumes too.
	Records []operations.Record
	// RetryMax is --retry-interval-max of the sidecar.
	RetryMax time.Duration
	// IgnoreDelays takes all delete delays to be over, as external-provisioner does.
	IgnoreDelays bool
	// UnseenDelay names a delay that the volume may have although it shows none; "" for none.
	UnseenDelay string
	// KeepsWorking is the result of Cluster.KeepsWorking.
	KeepsWorking bool
}

// OfVolume returns why a PersistentVolume waits, and the facts and the verdict of the deleter's guards that this follows from.
func OfVolume(f VolumeFacts) (Wait, guard.Facts, guard.Verdict) {
	f.Objects.Complete, f.Objects.Upcoming = f.complete, f.upcoming
	facts, verdict := f.Objects.Judge(f.Volume, f.Now)
	w := f.describe(facts.Delay, verdict).notBefore(releaseOf(f.Volume.PV))
	if !facts.Delay.Holds(f.Now) { // Only the time after the delay counts.
		w = w.notBefore(facts.Delay.Until)
	}
	return w, facts, verdict
}

// releaseOf returns when the PersistentVolume began to wait.
func releaseOf(pv *corev1.PersistentVolume) time.Time {
	return Wait{}.notBefore(pv.CreationTimestamp.Time, timeOf(pv.Status.LastPhaseTransitionTime), timeOf(pv.DeletionTimestamp)).Since
}

// running returns the operations that the sidecar has in its memory, as far as their records show them.
func (f *VolumeFacts) running(yield func(*operations.Operation) bool) {
	for _, record := range f.Records {
		if record.Operation != nil && !record.Finished() && !record.Forgotten && !yield(record.Operation) {
			return
		}
	}
}

// complete implements guard.Objects.Complete.
func (f *VolumeFacts) complete(facts *guard.Facts) {
	pv := facts.Volume.PV
	if !volume.ShouldDelete(pv) {
		return
	}
	if f.IgnoreDelays {
		facts.Delay = provisioning.DeletionDelay{}
	}
	_, facts.Recorded = RecordOf(pv, f.Records)
	for op := range f.running {
		if op.Source.UID != pv.Spec.ClaimRef.UID {
			continue
		}
		clone := guard.Clone{Claim: claimOf(op)}
		if orphaned := !op.Progress.OrphanedSince.IsZero(); orphaned {
			clone.Until = releaseOf(pv).Add(f.RetryMax)
		}
		facts.Clones = append(facts.Clones, clone)
	}
}

// upcoming implements guard.Objects.Upcoming.
func (f *VolumeFacts) upcoming(v provisioning.Volume) (found []provisioning.Volume) {
	if !v.Directory.Known {
		return nil
	}
	for op := range f.running {
		other := provisioning.Volume{Name: op.VolumeName, Claim: claimOf(op), Directory: directory.OfRequest(op.Request.GetParameters())}
		// The record of an open operation does not tell whether the driver is at work, so only a first call counts.
		if !op.Progress.Open && other.Name != v.Name && v.SharesData(other) {
			found = append(found, other)
		}
	}
	return found
}

func claimOf(op *operations.Operation) types.NamespacedName {
	return types.NamespacedName{Namespace: op.Claim.Namespace, Name: op.Claim.Name}
}

// describe returns the wait that a verdict means.
func (f *VolumeFacts) describe(delay provisioning.DeletionDelay, v guard.Verdict) Wait {
	pv := f.Volume.PV
	switch {
	case f.KeepsWorking:
		return wait(Intended, reasonTerminating, "it "+deletedInUse(pv))
	case IsDeletedInUse(pv):
		return wait(Transient, reasonTerminating, "it "+deletedInUse(pv))
	case v.Action == guard.Ignore && pv.DeletionTimestamp != nil:
		return waitf(Transient, reasonTerminating, "it has the finalizers %s, and %v", Enumerate(pv.Finalizers, ", "), v.Cause)
	case v.Action == guard.Ignore:
		return wait(Unknown, ReasonUnknown, v.Cause.Error())
	case v.Failing:
		return wait(Blocked, v.Reason, v.Cause.Error())
	case v.Action == guard.AwaitDelay, v.Action == guard.AwaitUser:
		return wait(Intended, v.Reason, v.Cause.Error())
	case v.Attachment != nil:
		return f.detach(v)
	case f.Sidecar.State == locate.Down: // The other waits are not the whole cause then.
		return f.outlook()
	case v.Operation:
		record, _ := RecordOf(pv, f.Records)
		return OfFinished(record, f.Now)
	case v.Action != guard.Delete:
		return wait(Transient, v.Reason, v.Cause.Error())
	}
	w := f.outlook()
	if w.Level == Transient && f.UnseenDelay != "" && delay.Until.IsZero() && pv.DeletionTimestamp == nil {
		return wait(Intended, ReasonUnknown, w.Cause+": it may be waiting for "+f.UnseenDelay)
	}
	return w
}

// reasonTerminating is the Reason of a deleted PersistentVolume that waits for others than the sidecar.
const reasonTerminating = "Terminating"

// onRelease says what happens to the data when the PVC is gone, as far as the PersistentVolume tells.
func onRelease(pv *corev1.PersistentVolume) retention.PodExit {
	return retention.Held{PV: pv, ClassUnknown: true}.AfterPodExit()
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
func (f *VolumeFacts) detach(v guard.Verdict) Wait {
	for _, a := range f.Attachments {
		if failure := a.Status.DetachError; failure != nil {
			return waitf(Blocked, v.Reason, "the volume cannot be detached from node %s (VolumeAttachment %s): %s",
				a.Spec.NodeName, a.Name, failure.Message)
		}
	}
	return waitf(Transient, v.Reason, "the volume is still attached to node %s", v.Attachment.Spec.NodeName)
}
