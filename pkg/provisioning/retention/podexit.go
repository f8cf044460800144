package retention

// A deleted PVC stays Terminating while pods use it. When the last pod stops, the PVC is removed and
// its volume is released. This file predicts what then happens to the data.

import (
	"cmp"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// Held describes the volume of a Terminating PVC, and the sidecar that would delete the volume.
type Held struct {
	// PV is nil if the PersistentVolume is missing or can't be read.
	PV *corev1.PersistentVolume
	// Class is nil if the volume's StorageClass is gone, or if ClassUnknown is true.
	Class *storagev1.StorageClass
	// ClassUnknown is true if the StorageClass can't be read.
	ClassUnknown bool
	// Settings are the settings of the sidecar.
	Settings provisioning.Settings
	// Serving says which program that sidecar is, and whether Settings.DeleteDelay could be read.
	Serving Serving
	// NotCSI is true if the volume isn't a CSI volume, so that no sidecar is responsible for it.
	NotCSI bool
	// DriverPods are the pods that are known to run the sidecar.
	DriverPods []*corev1.Pod
	// KeptBecause is why csi-provisioner would keep the volume instead of deleting it, or nil.
	KeptBecause error
}

// PodExit is what happens to the data of a Terminating PVC when its pods stop.
type PodExit struct {
	// ErasedIn says when the data is erased, briefly enough for a table, as in "pod exit+72h".
	ErasedIn string
	// Text says the same as a clause, as in "the data is kept for 72h, and then erased".
	Text string
	// Detail is a sentence that gives the reason. It may be empty.
	Detail string
	// NeedsCopy is true if the undelete command can't save the data, so the user must copy the files.
	NeedsCopy bool
}

// AfterPodExit predicts what happens to the data. Unlike OfVolume, it counts a delete delay only if
// the delay is certain to be enforced.
func (h Held) AfterPodExit() PodExit {
	if h.PV == nil {
		return mayBeErased("The reclaim policy is unknown.")
	}

	exit := h.predictErasure()
	if onDelete := directory.OnDeleteOfPV(h.PV); onDelete != "" && !h.retains() {
		// This driver keeps the files, so only the PersistentVolume is lost.
		rewording := strings.NewReplacer("the data", "the PersistentVolume", "erased", "removed")
		exit.Text = rewording.Replace(exit.Text) + ", but " + keptFilesClause(onDelete)
	}
	if h.KeptBecause != nil && !h.Serving.IsOriginal() && !exit.NeedsCopy {
		exit.Text += "; however, " + h.Serving.SparedClause(nil, h.KeptBecause)
	}
	return exit
}

func (h Held) retains() bool {
	return h.PV.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
}

// predictErasure is AfterPodExit for a driver that erases the data of a deleted volume.
func (h Held) predictErasure() PodExit {
	isPVTerminating := h.PV.DeletionTimestamp != nil
	switch {
	case MayBeCollected(h.PV, h.DriverPods), IsStandIn(h.PV):
		// Even Retain doesn't protect the data.
		return mustBeCopied(cmp.Or(RepairHazard(h.PV, h.DriverPods), StandInWarning))

	case h.retains() && isPVTerminating:
		return neverErased("the PersistentVolume is removed too, and the data stays only in the storage system")
	case h.retains():
		return neverErased("the data is kept, because the reclaim policy is Retain")

	case h.Serving.Overlooks(h.PV):
		return PodExit{ErasedIn: "held", Text: "the volume is " + leftBehind}

	// In the next four cases, no delete delay applies, whatever the settings are.
	case isPVTerminating:
		return erasedImmediately("The PersistentVolume is being deleted, which cancels any delete delay.")
	case h.NotCSI:
		return erasedImmediately("Only CSI volumes have a delete delay.")
	case h.Serving.IsOriginal():
		return erasedImmediately("The driver is served by external-provisioner, which ignores delete delays.")
	case delay.IsTemporary(h.PV):
		return erasedImmediately("A temporary volume has no delete delay.")

	default:
		return h.predictByDelay()
	}
}

// predictByDelay is predictErasure for a volume whose data only a delete delay can protect.
func (h Held) predictByDelay() PodExit {
	if h.ClassUnknown {
		return mayBeErased("The delete delay of the StorageClass is unknown.")
	}
	configured := h.Settings.DeletionDelay(delay.AsReleased(h.PV), h.Class, time.Time{})
	hasNoKnownDelay := configured.Duration == 0 && configured.Err == nil
	if hasNoKnownDelay && !delay.UnknownFlagMayApply(h.Class, h.Serving.DelayFlag != nil) {
		return erasedImmediately("")
	}

	// A delay may apply, but it counts only if it is valid and csi-provisioner is sure to enforce it.
	switch {
	case !h.Settings.OursPV(h.PV):
		return mayBeErased("The volume belongs to another provisioner, which ignores delete delays.")
	case !h.Serving.IsOurs():
		return mayBeErased("It is not confirmed that csi-provisioner serves the driver.")
	case configured.Err != nil:
		return mayBeErased("The delete delay is invalid.")
	case hasNoKnownDelay:
		return mayBeErased("The sidecar's --delete-delay is unknown.")
	}

	length := delay.Format(configured.Duration)
	return PodExit{
		ErasedIn: "pod exit+" + length,
		Text:     "the data is kept for " + length + ", and then erased",
	}
}

func erasedImmediately(detail string) PodExit {
	return PodExit{ErasedIn: "pod exit", Text: "the data is erased immediately", Detail: detail}
}

func mayBeErased(detail string) PodExit {
	return PodExit{
		ErasedIn: "unknown",
		Text:     "the data may be erased immediately, because no delete delay is certain",
		Detail:   detail,
	}
}

func neverErased(text string) PodExit {
	return PodExit{ErasedIn: "never", Text: text}
}

// mustBeCopied is the result for data that nothing in the cluster protects. warning has no final period.
func mustBeCopied(warning string) PodExit {
	return PodExit{
		ErasedIn:  "pod exit",
		Text:      "the data can be erased immediately",
		Detail:    warning + ".",
		NeedsCopy: true,
	}
}
