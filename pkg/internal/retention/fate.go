package retention

import (
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// NoPromise goes with a Fate unless this program is confirmed to serve the driver.
const NoPromise = "this is configured, but might not be enforced: csi-provisioner is not confirmed to serve the driver, " +
	"and external-provisioner neither delays deletion nor rebinds"

// ClassColumn is the heading for the results of OfClass. Existing volumes keep the reclaim policy that they were created with.
const ClassColumn = "WHEN A NEW PVC IS DELETED, ITS VOLUME IS"

// deletedImmediately is part of several texts. withKeptFiles replaces it.
const deletedImmediately = "deleted immediately"

// Outcome is what happens to a volume when its claim is deleted.
type Outcome string

// The outcomes. Unknown means that it depends on a flag that is not known, such as --delete-delay.
const (
	Deleted  Outcome = "Deleted"
	Kept     Outcome = "Kept"
	Retained Outcome = "Retained"
	Unknown  Outcome = "Unknown"
)

// Fate is what deleting a claim does, according to the settings. It is part of the commands' JSON.
type Fate struct {
	Outcome Outcome `json:"outcome"`
	// Delay is how long a Kept volume stays at least; empty while its delay is invalid.
	Delay string `json:"delay,omitempty"`
	// Rebinds reports that a claim which is created again gets the volume, for as long as that stays.
	Rebinds bool `json:"rebinds"`
	// Text says all this, as in "kept for 72h; rebinds".
	Text string `json:"text"`
	// Served reports that this program is seen to serve the driver; see NoPromise. The caller sets it.
	Served bool `json:"served"`

	delay          provisioning.DeletionDelay
	mayBeCollected bool
	onDelete       string
}

// OfClass returns the fate of a new volume of the class. flag is --delete-delay; nil if it is not known.
func OfClass(class *storagev1.StorageClass, flag *time.Duration) Fate {
	var pv corev1.PersistentVolume
	pv.Spec.PersistentVolumeReclaimPolicy = ptr.Deref(class.ReclaimPolicy, corev1.PersistentVolumeReclaimDelete)
	f := keeping(&pv, class, flag)
	owners := delay.Owners(class.Annotations[wellknown.AnnTemporaryOwners])
	if f.Outcome == Kept && len(owners) > 0 {
		f.Text += fmt.Sprintf(", but %s if the PVC's owner is one of %.200q", deletedImmediately, strings.Join(owners, ","))
	}
	return f.withKeptFiles(directory.OnDelete(class.Parameters)).withRebinding(class, rebind.Enabled(class))
}

// OfVolume returns the fate of a bound volume. class may be nil. rebinds is the decision about its NextClaim.
func OfVolume(pv *corev1.PersistentVolume, class *storagev1.StorageClass, flag *time.Duration, rebinds bool) Fate {
	return ofData(pv, class, flag).withRebinding(class, pv.DeletionTimestamp == nil && rebinds)
}

// ofData is like OfVolume, but says only how long the data is kept, and nothing about rebinding.
func ofData(pv *corev1.PersistentVolume, class *storagev1.StorageClass, flag *time.Duration) Fate {
	f := keeping(pv, class, flag)
	own, err := delay.Parse(pv.Annotations[wellknown.AnnDeleteDelay])
	overridden := err == nil && f.delay.Err == nil && own > f.delay.Duration
	terminating := pv.DeletionTimestamp != nil
	switch hazard := RepairHazard(pv, nil); {
	case hazard != "": // The driver's pods are unknown here, so the text names the exception.
		f = Fate{Outcome: Unknown, Text: "at risk, because " + hazard, mayBeCollected: true}
	case f.Outcome == Retained && terminating:
		f.Text += ", but only in the storage system: its PersistentVolume is being deleted"
	case f.Outcome == Retained:
	case terminating:
		f = Fate{Outcome: Deleted, Text: deletedImmediately + ", because its PersistentVolume is being deleted (only the reclaim policy Retain keeps the data)"}
	case delay.IsTemporary(pv):
		f = Fate{Outcome: Deleted, Text: deletedImmediately + ", because its PersistentVolume has the annotation " + wellknown.AnnTemporary}
	case overridden:
		f.Text += fmt.Sprintf(", because the StorageClass overrides the PersistentVolume's delay of %s", delay.Format(own))
	}
	return f.withKeptFiles(onDeleteOf(pv))
}

// NeedsOurs reports whether external-provisioner would treat the volume differently.
func (f Fate) NeedsOurs() bool { return f.Outcome == Kept || f.Rebinds }

// UnderOriginal returns the fate with a Text that says what external-provisioner does. The other fields still describe
// the settings.
func (f Fate) UnderOriginal() Fate {
	switch {
	case f.mayBeCollected: // That is up to the driver, not its sidecar.
	case f.Outcome == Kept:
		f.Text = deletedImmediately + ", because external-provisioner ignores the delete delay"
		return f.withKeptFiles(f.onDelete)
	case f.Outcome == Unknown:
		f.Text = deletedImmediately
		return f.withKeptFiles(f.onDelete)
	case f.Rebinds:
		f.Text = "retained, but external-provisioner does not rebind it"
	}
	return f
}

// NextClaim returns the facts about a claim like the bound one that is created while pv is still kept.
func NextClaim(s provisioning.Settings, bound *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, class *storagev1.StorageClass) rebind.Facts {
	next := bound.DeepCopy()
	next.UID, next.DeletionTimestamp, next.Status = "next", nil, corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimPending}
	if metav1.HasAnnotation(bound.ObjectMeta, storagehelpers.AnnBoundByController) { // Otherwise its manifest names the volume.
		next.Spec.VolumeName = ""
	}
	metav1.SetMetaDataAnnotation(&next.ObjectMeta, wellknown.AnnStorageProvisioner, s.Driver)
	running := provisioning.DeletionDelay{Duration: time.Hour, Until: next.CreationTimestamp.Add(time.Hour)}
	return rebind.Facts{Settings: s, Claim: next, Class: class, Volumes: []rebind.Volume{{PV: delay.AsReleased(pv), Delay: running}}}
}

// keeping returns for how long pv would be kept after its release.
func keeping(pv *corev1.PersistentVolume, class *storagev1.StorageClass, flag *time.Duration) Fate {
	if pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain {
		return Fate{Outcome: Retained, Text: "retained"}
	}
	d := provisioning.Settings{DeleteDelay: ptr.Deref(flag, 0)}.DeletionDelay(delay.AsReleased(pv), class, time.Time{})
	certain := !delay.UnknownFlagMayApply(class, flag != nil)
	length := delay.Format(d.Duration)
	switch {
	case d.Err != nil:
		return Fate{Outcome: Kept, Text: fmt.Sprintf("kept until the invalid delay %.50q is corrected", d.Value), delay: d}
	case d.Duration > 0 && certain:
		return Fate{Outcome: Kept, Delay: length, Text: "kept for " + length, delay: d}
	case d.Duration > 0:
		return Fate{Outcome: Kept, Delay: length, Text: "kept for at least " + length + " (--delete-delay is unknown)", delay: d}
	case certain:
		return Fate{Outcome: Deleted, Text: deletedImmediately}
	}
	return Fate{Outcome: Unknown, Text: deletedImmediately + " unless the sidecar has --delete-delay, which is unknown"}
}

func (f Fate) withRebinding(class *storagev1.StorageClass, offered bool) Fate {
	f.Rebinds = offered && f.Outcome != Deleted && rebind.CheckClass(class) == nil
	switch {
	case !f.Rebinds && !rebind.Enabled(class): // Nobody expects it to rebind.
	case !f.Rebinds:
		f.Text += "; does not rebind"
	case f.Outcome == Unknown:
		f.Text += "; rebinds only with a delay"
	default:
		f.Text += "; rebinds"
	}
	return f
}
