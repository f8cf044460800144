package waits

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// This file explains why a PersistentVolume is not deleted yet. It asks the same guards as the
// sidecar's deleter (package deleteguard), and translates their verdict into a Wait.

// reasonTerminating is the Reason of a deleted PersistentVolume that is waiting for something other
// than the sidecar.
const reasonTerminating = "Terminating"

// ReasonCachesLag is the Reason of a deletion that waits until the sidecar's caches are up to date.
const ReasonCachesLag = "CachesLag"

// VolumeWaits reports whether a PersistentVolume, or the volume behind it, is waiting to be deleted.
func VolumeWaits(pv *corev1.PersistentVolume) bool {
	return pv.DeletionTimestamp != nil || volume.ShouldDelete(pv)
}

// VolumeFacts is what a command has read about a PersistentVolume. It is the input of OfVolume.
type VolumeFacts struct {
	// Objects is how the guards look up other objects. Judge adds what the Records show.
	Objects deleteguard.Objects
	Volume  provisioning.BackingVolume
	Now     time.Time
	Attempts
	// Events are the events of the PersistentVolume, including the Normal ones. They are optional.
	Events []*corev1.Event
	// Attachments are the VolumeAttachments of the volume, including their status.
	Attachments []*storagev1.VolumeAttachment
	// Records are the sidecar's records of CreateVolume operations. They may include those of other
	// volumes.
	Records []operations.Record
	// RetryMax is the sidecar's --retry-interval-max.
	RetryMax time.Duration
	// Serving is the program that deletes the volume.
	Serving retention.Serving
	// ClassUnknown reports that the StorageClass can't be read. No delete delay counts then, because
	// the class would be mistaken for a deleted one, which gives another delay.
	ClassUnknown bool
	// UnseenDelay names a delete delay that may apply although the objects don't show it, or is
	// empty.
	UnseenDelay string
	// KeepsWorking is the result of Cluster.KeepsWorking.
	KeepsWorking bool
	// Namespaces has at least the namespace of the volume's PVC, if that exists. It is rarely read.
	Namespaces Lazy[map[string]*corev1.Namespace]
}

// IgnoresDelays reports whether the guards treat the delete delay of the volume as over.
func (f *VolumeFacts) IgnoresDelays() bool { return f.Serving.IsOriginal() || f.ClassUnknown }

// SkipsSharingChecks reports whether the volume is deleted whoever else has its data.
func (f *VolumeFacts) SkipsSharingChecks() bool { return f.Serving.IsOriginal() && !f.IsHeldByShield() }

// Judge returns the facts and the verdict of the guards. If IsHeldByShield is true, they say what
// csi-provisioner would do at the end of the delete delay.
func (f *VolumeFacts) Judge() (deleteguard.PVFacts, deleteguard.Verdict) {
	if f.SkipsSharingChecks() {
		return f.completeObjects().JudgeAlone(f.Volume, f.Now)
	}
	return f.completeObjects().Judge(f.Volume, f.Now)
}

func (f *VolumeFacts) completeObjects() deleteguard.Objects {
	objects := f.Objects
	objects.Complete = f.completeFacts
	objects.Upcoming = f.upcomingVolumes
	return objects
}

// OfVolume returns why a PersistentVolume is waiting. It also returns the results of Judge.
func OfVolume(f VolumeFacts) (Wait, deleteguard.PVFacts, deleteguard.Verdict) {
	facts, verdict := f.Judge()
	if f.IsHeldByShield() {
		return f.waitForShield().notBefore(releasedAt(f.Volume.PV)), facts, verdict
	}

	w := f.waitFromVerdict(verdict, facts.Delay).notBefore(releasedAt(f.Volume.PV))
	if !facts.Delay.Holds(f.Now) {
		// The time that the volume has spent in its delete delay doesn't count toward being stuck.
		w = w.notBefore(facts.Delay.Until)
	}

	if kept := f.keptBecause(verdict); kept != nil {
		w = f.spared(w, kept)
	}
	return w, facts, verdict
}

// spared adds to the wait that the sidecar will keep the files, and why.
func (f *VolumeFacts) spared(w Wait, cause error) Wait {
	clause := f.Serving.SparedClause(f.Volume.PV, cause)
	if w.Cause == cause.Error() {
		w.Cause = clause
	} else {
		w.Cause += "; " + clause
	}
	w.AdvisesOnData = true
	return w
}

// keptBecause returns why the volume is kept, now or when the wait of this verdict ends. It returns nil
// if nothing shows that.
func (f *VolumeFacts) keptBecause(verdict deleteguard.Verdict) error {
	switch {
	case f.Serving.IsOriginal():
		return nil
	case verdict.Action == deleteguard.Keep:
		return verdict.Cause
	case verdict.Waits():
		return f.completeObjects().KeptBecause(f.Volume, f.Now)
	}
	return nil
}

// waitFromVerdict translates the verdict of the guards. The first case that applies wins.
func (f *VolumeFacts) waitFromVerdict(verdict deleteguard.Verdict, delay provisioning.DeletionDelay) Wait {
	pv := f.Volume.PV
	switch {
	case f.KeepsWorking:
		return newWait(Intended, reasonTerminating, "it "+describeDeletedInUse(pv))
	case IsDeletedInUse(pv):
		return newWait(Transient, reasonTerminating, "it "+describeDeletedInUse(pv))
	case verdict.Action == deleteguard.Ignore && pv.DeletionTimestamp != nil:
		return newWaitf(Transient, reasonTerminating,
			"it has the finalizers %s, and %v", Enumerate(pv.Finalizers, ", "), verdict.Cause)
	case verdict.Action == deleteguard.Ignore:
		return newWait(Unknown, ReasonUnknown, verdict.Cause.Error())
	case verdict.Failing:
		return newWait(Blocked, verdict.Reason, verdict.Cause.Error())
	case verdict.Action == deleteguard.AwaitDelay, verdict.Action == deleteguard.AwaitUser:
		return newWait(Intended, verdict.Reason, verdict.Cause.Error())
	case verdict.Attachment != nil:
		return f.waitForDetach(verdict)
	case f.Sidecar.State == locate.Down:
		// While the sidecar is down, none of the remaining cases would be the whole cause.
		return f.waitForSidecar()
	case verdict.Operation:
		record, _ := RecordOf(pv, f.Records)
		return OfFinished(record, f.Now)
	case verdict.Action != deleteguard.Delete:
		return newWait(Transient, verdict.Reason, verdict.Cause.Error())
	}

	// The guards permit the deletion, but the sidecar may know of a cause that the command can't see.
	if w, isLagging := f.waitForCaches(); isLagging {
		return w
	}
	w := f.waitForSidecar()
	if lost := f.LostNamespace(); lost != "" {
		w.Cause, w.AdvisesOnData = w.Cause+". "+lost, true
	}
	mayHaveUnseenDelay := f.UnseenDelay != "" && delay.Until.IsZero() && pv.DeletionTimestamp == nil
	if w.Level == Transient && mayHaveUnseenDelay {
		return newWait(Intended, ReasonUnknown, w.Cause+": it may be waiting for "+f.UnseenDelay)
	}
	return w
}

// LostNamespace completes the sidecar's advice to restore a Secret that has gone with the PVC's
// namespace. It returns "" in any other case.
func (f *VolumeFacts) LostNamespace() string {
	namespace := f.Volume.Claim.Namespace
	if f.Failure == nil || !strings.Contains(f.Failure.Message, hint.WithoutSecret+namespace+"/") {
		return ""
	}
	all, err := f.Namespaces.get(namespace)
	if found := all[namespace]; err != nil || (found != nil && found.DeletionTimestamp == nil) {
		return ""
	}
	return "Namespace " + namespace + " has been deleted, so create it again before you restore the Secret"
}

// waitForCaches returns the wait for the sidecar's caches, which only an event shows. isLagging is
// false if there is no such event, or if something has happened to the volume since.
func (f *VolumeFacts) waitForCaches() (_ Wait, isLagging bool) {
	pv := f.Volume.PV
	event := newestEvent(f.Events, wellknown.EventVolumeDelete)
	if event == nil || !strings.HasPrefix(event.Message, hint.CachesLag) {
		return Wait{}, false
	}
	seenAt := lastSeen(event)
	hasFailedSince := f.Failure.OfAttempt() && !f.Failure.Last.Before(seenAt)
	if hasFailedSince || seenAt.Before(latest(releasedAt(pv), deletions.SentAt(pv))) {
		return Wait{}, false
	}

	// No event marks the end of the wait, so the user gets the age of this one.
	w := newWait(Transient, ReasonCachesLag, "the sidecar reported "+QuoteEvent(event, f.Now))
	if f.Failure.OfAttempt() {
		w.Level = Failing
		w.Cause += ". Before that, an attempt failed: " + f.Failure.Message
	}
	return w, true
}

// waitForDetach returns why the volume is still attached to a node.
func (f *VolumeFacts) waitForDetach(verdict deleteguard.Verdict) Wait {
	for _, attachment := range f.Attachments {
		if failure := attachment.Status.DetachError; failure != nil {
			return newWaitf(Blocked, verdict.Reason,
				"the volume cannot be detached from node %s (VolumeAttachment %s): %s",
				attachment.Spec.NodeName, attachment.Name, failure.Message)
		}
	}
	return newWaitf(Transient, verdict.Reason,
		"the volume is still attached to node %s", verdict.Attachment.Spec.NodeName)
}

// completeFacts implements deleteguard.Objects.Complete. The sidecar knows its operations from memory,
// whereas a command has only their records.
func (f *VolumeFacts) completeFacts(facts *deleteguard.PVFacts) {
	pv := facts.Volume.PV
	if !volume.ShouldDelete(pv) {
		return
	}
	if f.Serving.IsOriginal() {
		facts.Delay = f.delayUnderOriginal(facts)
	} else if f.ClassUnknown {
		facts.Delay = provisioning.DeletionDelay{}
	}
	_, facts.Recorded = RecordOf(pv, f.Records)

	// Add the clones that the driver may still be copying from this volume.
	for _, record := range f.Records {
		op := record.Operation
		if !isInProgress(record) || op.Source.UID != pv.Spec.ClaimRef.UID {
			continue
		}
		clone := deleteguard.Clone{Claim: claimKeyOf(op)}
		if op.Progress.IsOrphaned() {
			// An orphaned clone holds up its source only for a limited time.
			clone.Until = releasedAt(pv).Add(f.RetryMax)
		}
		facts.Clones = append(facts.Clones, clone)
	}
}

// upcomingVolumes implements deleteguard.Objects.Upcoming. It returns the volumes that are being created
// and will share the directory of v.
func (f *VolumeFacts) upcomingVolumes(v provisioning.BackingVolume) []provisioning.BackingVolume {
	if !v.Directory.Known {
		return nil
	}

	var upcoming []provisioning.BackingVolume
	for _, record := range f.Records {
		op := record.Operation
		// Only a first call counts. Once a call has ended without a final answer, the operation is
		// open, and its record does not show whether the driver is at work.
		if !isInProgress(record) || op.Progress.Open {
			continue
		}
		other := provisioning.BackingVolume{
			Name:      op.VolumeName,
			Claim:     claimKeyOf(op),
			Directory: directory.OfRequest(op.Request.GetParameters()),
		}
		if other.Name != v.Name && v.SharesData(other) {
			upcoming = append(upcoming, other)
		}
	}
	return upcoming
}

// RecordOf returns the record of the operation that created the volume, or false if there is none.
// Such a record delays the deletion of the volume.
func RecordOf(pv *corev1.PersistentVolume, records []operations.Record) (operations.Record, bool) {
	for _, record := range records {
		if record.Operation != nil && locate.HasVolume(pv, record.Operation, nil) {
			return record, true
		}
	}
	return operations.Record{}, false
}

// releasedAt returns when the PersistentVolume began to wait for its deletion.
func releasedAt(pv *corev1.PersistentVolume) time.Time {
	return latest(
		pv.CreationTimestamp.Time,
		timeOrZero(pv.Status.LastPhaseTransitionTime),
		timeOrZero(pv.DeletionTimestamp),
	)
}

// describeRelease says what happens to the data once the PVC is gone, judging only by the
// PersistentVolume.
func describeRelease(pv *corev1.PersistentVolume) string {
	return retention.Held{PV: pv, ClassUnknown: true}.AfterPodExit().Text
}

func claimKeyOf(op *operations.Operation) types.NamespacedName {
	return types.NamespacedName{Namespace: op.Claim.Namespace, Name: op.Claim.Name}
}
