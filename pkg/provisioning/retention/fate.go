package retention

// This file predicts what happens to a volume when its PVC is deleted. That depends on the reclaim
// policy, on the delete delay, for which the sidecar keeps a released volume, and on whether the
// StorageClass rebinds, that is, gives a recreated PVC its earlier volume.

import (
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// NoPromise is the caveat to show with a Fate unless csi-provisioner is confirmed to serve the driver.
const NoPromise = "this is configured, but might not be enforced: " +
	"csi-provisioner is not confirmed to serve the driver, and external-provisioner neither delays deletion nor rebinds"

// ClassColumn is the column heading for the results of OfClass. It speaks of new PVCs, because
// existing volumes keep the reclaim policy that they were created with.
const ClassColumn = "WHEN A NEW PVC IS DELETED, ITS VOLUME IS"

// deletedImmediately is part of several texts. It is a constant so that withKeptFiles can reword it.
const deletedImmediately = "deleted immediately"

// leftBehind is what happens to a volume whose PersistentVolume is bound again, and still has the shield.
const leftBehind = "left behind, because external-provisioner ignores a PersistentVolume that has the shield"

// Outcome is what happens to a volume when its PVC is deleted.
type Outcome string

const (
	// Deleted means that the volume is deleted immediately.
	Deleted Outcome = "Deleted"
	// Kept means that the volume is kept for a delete delay, and then deleted.
	Kept Outcome = "Kept"
	// Retained means that the volume stays, because its reclaim policy is Retain.
	Retained Outcome = "Retained"
	// Unknown means that the outcome depends on a flag whose value is unknown, such as --delete-delay.
	Unknown Outcome = "Unknown"
)

// Fate is what deleting a PVC does, according to the settings. It is part of the commands' JSON.
type Fate struct {
	Outcome Outcome `json:"outcome"`
	// Delay is the minimum time for which a Kept volume stays. It is empty if the delay is invalid.
	Delay string `json:"delay,omitempty"`
	// Rebinds is true if a recreated PVC gets the volume back, for as long as the volume exists.
	Rebinds bool `json:"rebinds"`
	// Text describes the fate for people, as in "kept for 72h; rebinds".
	Text string `json:"text"`
	// Served is true if csi-provisioner is confirmed to serve the driver.
	Served bool `json:"served"`

	// serving has the program that Text is about.
	serving Serving
	// delay is the parsed delay of a Kept volume.
	delay provisioning.DeletionDelay
	// mayBeCollected is true if the driver's own garbage collector may erase the volume.
	mayBeCollected bool
	// onDelete is the driver's setting that keeps the files of a deleted volume, or empty.
	onDelete string
	// isSpared is true if csi-provisioner keeps the files instead of calling the driver.
	isSpared bool
}

// OfClass returns the fate of a new volume of the class.
func OfClass(class *storagev1.StorageClass, serving Serving) Fate {
	var newPV corev1.PersistentVolume
	newPV.Spec.PersistentVolumeReclaimPolicy = ptr.Deref(class.ReclaimPolicy, corev1.PersistentVolumeReclaimDelete)
	fate := fateByPolicyAndDelay(&newPV, class, serving.DelayFlag)

	// The class can exempt the PVCs with certain kinds of owner from the delay.
	temporaryOwners := delay.Owners(class.Annotations[wellknown.AnnTemporaryOwners])
	if fate.Outcome == Kept && len(temporaryOwners) > 0 {
		fate.Text += fmt.Sprintf(", but %s if the PVC's owner is one of %.200q",
			deletedImmediately, strings.Join(temporaryOwners, ","))
	}

	fate = fate.withKeptFiles(directory.OnDelete(class.Parameters)).withRebinding(class, rebind.Enabled(class)).under(serving)
	if directory.OfRequest(class.Parameters).ErasesExport {
		return fate.Spared(errors.New("its directory is a whole export"))
	}
	return fate
}

// OfVolume returns the fate of a bound volume. class may be nil.
// rebinds says whether rebind.Decide would give the volume to the PVC that NextClaim describes.
func OfVolume(pv *corev1.PersistentVolume, class *storagev1.StorageClass, serving Serving, rebinds bool) Fate {
	canRebind := rebinds && pv.DeletionTimestamp == nil
	fate := fateOfData(pv, class, serving.DelayFlag).withRebinding(class, canRebind).under(serving)
	if serving.Overlooks(pv) && fate.Outcome != Retained && !fate.mayBeCollected {
		fate.Text = leftBehind
	}
	return fate
}

// fateOfData is like OfVolume, but says only how long the data is kept, and nothing about rebinding.
func fateOfData(pv *corev1.PersistentVolume, class *storagev1.StorageClass, delayFlag *time.Duration) Fate {
	fate := fateByPolicyAndDelay(pv, class, delayFlag)
	pvDelay, err := delay.Parse(pv.Annotations[wellknown.AnnDeleteDelay])
	classShortensDelay := err == nil && fate.delay.Err == nil && pvDelay > fate.delay.Duration
	isTerminating := pv.DeletionTimestamp != nil
	// The driver's pods are unknown here. The hazard's text says which flag of the driver averts it.
	hazard := RepairHazard(pv, nil)

	switch {
	case hazard != "":
		fate = Fate{Outcome: Unknown, Text: "at risk, because " + hazard, mayBeCollected: true}
	case fate.Outcome == Retained && isTerminating:
		fate.Text += ", but only in the storage system: its PersistentVolume is being deleted"
	case fate.Outcome == Retained:
		// The remaining cases cancel or shorten a delay, and a retained volume depends on none.
	case isTerminating:
		fate = deletedBecause("its PersistentVolume is being deleted (only the reclaim policy Retain keeps the data)")
	case delay.IsTemporary(pv):
		fate = deletedBecause("its PersistentVolume has the annotation " + wellknown.AnnTemporary)
	case classShortensDelay:
		fate.Text += ", because the StorageClass overrides the PersistentVolume's delay of " + delay.Format(pvDelay)
	}
	return fate.withKeptFiles(directory.OnDeleteOfPV(pv))
}

func deletedBecause(reason string) Fate {
	return Fate{Outcome: Deleted, Text: deletedImmediately + ", because " + reason}
}

// fateByPolicyAndDelay returns the fate that follows from the reclaim policy and the delete delay
// alone, once pv is released.
func fateByPolicyAndDelay(pv *corev1.PersistentVolume, class *storagev1.StorageClass, delayFlag *time.Duration) Fate {
	if pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain {
		return Fate{Outcome: Retained, Text: "retained"}
	}

	sidecar := provisioning.Settings{DeleteDelay: ptr.Deref(delayFlag, 0)}
	configured := sidecar.DeletionDelay(delay.AsReleased(pv), class, time.Time{})
	unknownFlagMayApply := delay.UnknownFlagMayApply(class, delayFlag != nil)

	switch {
	case configured.Err != nil:
		text := fmt.Sprintf("kept until the invalid delay %.50q is corrected", configured.Value)
		return Fate{Outcome: Kept, Text: text, delay: configured}
	case configured.Duration > 0:
		length := delay.Format(configured.Duration)
		text := "kept for " + length
		if unknownFlagMayApply {
			text = "kept for at least " + length + " (--delete-delay is unknown)"
		}
		return Fate{Outcome: Kept, Delay: length, Text: text, delay: configured}
	case unknownFlagMayApply:
		text := deletedImmediately + " unless the sidecar has --delete-delay, which is unknown"
		return Fate{Outcome: Unknown, Text: text}
	default:
		return Fate{Outcome: Deleted, Text: deletedImmediately}
	}
}

// withRebinding sets Rebinds, and mentions it in the text. canRebind says whether a recreated PVC
// would qualify for the volume. Even then, the volume must outlive its PVC, and the class's setting
// must be valid.
func (f Fate) withRebinding(class *storagev1.StorageClass, canRebind bool) Fate {
	f.Rebinds = canRebind && f.Outcome != Deleted && rebind.CheckClass(class) == nil
	switch {
	case f.Rebinds && f.Outcome == Unknown:
		f.Text += "; rebinds only with a delay"
	case f.Rebinds:
		f.Text += "; rebinds"
	case rebind.Enabled(class):
		// This is worth saying only if the class asks for rebinding. Otherwise nobody expects it.
		f.Text += "; does not rebind"
	}
	return f
}

// NeedsOurs reports whether the fate depends on a feature of csi-provisioner, so that
// external-provisioner would treat the volume differently.
func (f Fate) NeedsOurs() bool { return f.Outcome == Kept || f.Rebinds || f.isSpared }

// IsUnconfirmed reports whether the fate must be shown with NoPromise.
func (f Fate) IsUnconfirmed() bool { return f.NeedsOurs() && f.serving.Program == UnknownProgram }

// under returns the fate with a Text that says what the program does. Outcome, Delay and Rebinds still
// describe the settings.
func (f Fate) under(serving Serving) Fate {
	f.serving = serving
	f.Served = serving.IsOurs()
	switch {
	case !serving.IsOriginal():
		return f
	case f.mayBeCollected:
		// The risk comes from the driver, so it is the same with either sidecar.
		return f
	case f.Outcome == Kept:
		f.Text = deletedImmediately + ", because external-provisioner ignores the delete delay"
		return f.withKeptFiles(f.onDelete)
	case f.Outcome == Unknown:
		// Only --delete-delay was unknown, and external-provisioner has no such flag.
		f.Text = deletedImmediately
		return f.withKeptFiles(f.onDelete)
	case f.Rebinds:
		f.Text = "retained, but external-provisioner does not rebind it"
		return f
	default:
		return f
	}
}
