package waits

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// VolumeWaits reports whether a PersistentVolume or its volume waits for its deletion.
func VolumeWaits(pv *corev1.PersistentVolume) bool {
	return pv.DeletionTimestamp != nil || volume.ShouldDelete(pv)
}

// VolumeFacts are what can be seen of a PersistentVolume that waits.
type VolumeFacts struct {
	PV *corev1.PersistentVolume
	Attempts
	// Claim is the one with the name in claimRef; nil for none.
	Claim       *corev1.PersistentVolumeClaim
	Attachments []*storagev1.VolumeAttachment
	// Records may be those of other volumes too.
	Records []operations.Record
	// Delay is that of PV. SharedWith is another PersistentVolume with its data that waits for its delay; "" for none.
	Delay      provisioning.DeletionDelay
	SharedWith string
	// UnseenDelay names a delay that the volume may have although Delay is zero; "" for none.
	UnseenDelay string
}

// OfVolume returns why a PersistentVolume waits.
func OfVolume(f VolumeFacts, now time.Time) Wait {
	w := f.cause(now).notBefore(f.PV.CreationTimestamp.Time, timeOf(f.PV.Status.LastPhaseTransitionTime), timeOf(f.PV.DeletionTimestamp))
	if !f.Delay.Holds(now) {
		return w.notBefore(f.Delay.Until)
	}
	return w
}

func (f VolumeFacts) cause(now time.Time) Wait {
	for _, check := range volume.DeletionChecks() {
		if !check.Passes(f.PV) {
			return waitf(Transient, "Terminating", "it has the finalizers %s, and %s", Enumerate(f.PV.Finalizers, ", "), check.Cause(f.PV))
		}
	}
	switch {
	case f.Delay.Err != nil:
		return wait(Blocked, "InvalidDeleteDelay", f.Delay.String())
	case f.Delay.Holds(now):
		return wait(Intended, "DeleteDelay", f.Delay.String())
	case f.SharedWith != "":
		return waitf(Intended, "DeleteDelay", "PersistentVolume %s has its data and %v", f.SharedWith, provisioning.ErrDelayed)
	}
	return f.due(now)
}

// due returns the wait of a volume that should be deleted now.
func (f VolumeFacts) due(now time.Time) Wait {
	if w, attached := Detach(f.Attachments); attached {
		return w
	}
	if f.Sidecar.State == locate.Down {
		return f.outlook()
	}
	if record, found := RecordOf(f.PV, f.Records); found {
		return OfFinished(record, now)
	}
	if err := (provisioning.Settings{}).CheckUnclaimed(f.PV, f.Claim); err != nil && f.Claim.Spec.VolumeName == f.PV.Name {
		return wait(Transient, "ClaimExists", err.Error())
	}
	w := f.outlook()
	if w.Level == Transient && f.UnseenDelay != "" && f.Delay.Until.IsZero() && f.PV.DeletionTimestamp == nil {
		return wait(Intended, ReasonUnknown, w.Cause+": it may wait for "+f.UnseenDelay)
	}
	return w
}

// RecordOf returns the record that delays the deletion of the volume.
func RecordOf(pv *corev1.PersistentVolume, records []operations.Record) (operations.Record, bool) {
	i := slices.IndexFunc(records, func(r operations.Record) bool {
		return r.Operation != nil && locate.HasVolume(pv, r.Operation, nil)
	})
	if i < 0 {
		return operations.Record{}, false
	}
	return records[i], true
}

// Detach returns why a volume with these VolumeAttachments is still attached, false if it has none.
func Detach(attachments []*storagev1.VolumeAttachment) (Wait, bool) {
	const reason = "Attached"
	for _, a := range attachments {
		if failure := a.Status.DetachError; failure != nil {
			return waitf(Blocked, reason, "the volume cannot be detached from node %s (VolumeAttachment %s): %s",
				a.Spec.NodeName, a.Name, failure.Message), true
		}
	}
	if len(attachments) == 0 {
		return Wait{}, false
	}
	return waitf(Transient, reason, "the volume is still attached to node %s", attachments[0].Spec.NodeName), true
}
