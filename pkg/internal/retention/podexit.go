package retention

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Held is the volume of a Terminating PVC, with what can be seen of the sidecar that would delete it.
type Held struct {
	// PV is nil if it is missing or unreadable. Class is nil if it is gone, or if ClassUnknown is set.
	PV           *corev1.PersistentVolume
	Class        *storagev1.StorageClass
	ClassUnknown bool
	// Settings are those of the sidecar. FlagKnown reports whether their DeleteDelay could be read.
	Settings  provisioning.Settings
	FlagKnown bool
	// Ours and Original say which program is seen to serve the driver. Both may be false.
	Ours, Original bool
	// NotCSI means that no sidecar is responsible for the volume.
	NotCSI bool
	// DriverPods are those that are seen to have the sidecar.
	DriverPods []*corev1.Pod
}

// PodExit is what happens to the data of a Terminating PVC when its pods stop.
type PodExit struct {
	// ErasedIn is a cell of a table, and Text a clause that says the same.
	ErasedIn, Text string
	// Detail is a further sentence with the reason, or empty.
	Detail string
	// NeedsCopy means that undelete cannot save the data.
	NeedsCopy bool
}

// AfterPodExit predicts the fate of the data. Unlike OfVolume, it counts only a delay that is certain to be enforced.
func (h Held) AfterPodExit() PodExit {
	exit := h.deletion()
	if h.PV == nil || h.PV.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain {
		return exit
	}
	if onDelete := onDeleteOf(h.PV); onDelete != "" {
		exit.Text = onlyPVGoes.Replace(exit.Text) + ", but " + keepsFiles(onDelete)
	}
	return exit
}

// onlyPVGoes rewords the texts of deletion for a driver that keeps the files.
var onlyPVGoes = strings.NewReplacer("the data", "the PersistentVolume", "erased", "removed")

// deletion is AfterPodExit for a driver that erases the data of a deleted volume.
func (h Held) deletion() PodExit {
	erased := func(detail string) PodExit {
		return PodExit{ErasedIn: "pod exit", Text: "the data is erased immediately", Detail: detail}
	}
	uncertain := func(detail string) PodExit {
		return PodExit{ErasedIn: "unknown", Text: "the data may be erased immediately, because no delete delay is certain", Detail: detail}
	}
	if h.PV == nil {
		return uncertain("The reclaim policy is unknown.")
	}
	retains, vanishes := h.PV.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain, h.PV.DeletionTimestamp != nil
	configured := h.Settings.DeletionDelay(delay.AsReleased(h.PV), h.Class, time.Time{})
	flagMayDelay := delay.UnknownFlagMayApply(h.Class, h.FlagKnown)
	switch length := delay.Format(configured.Duration); {
	case MayBeCollected(h.PV, h.DriverPods):
		return PodExit{ErasedIn: "pod exit", Text: "the data can be erased immediately", Detail: CollectorWarning + ".", NeedsCopy: true}
	case IsStandIn(h.PV):
		return PodExit{ErasedIn: "pod exit", Text: "the data can be erased immediately", Detail: StandInWarning + ".", NeedsCopy: true}
	case retains && vanishes:
		return PodExit{ErasedIn: "never", Text: "the PersistentVolume is removed too, and the data stays only in the storage system"}
	case retains:
		return PodExit{ErasedIn: "never", Text: "the data is kept, because the reclaim policy is Retain"}
	case vanishes:
		return erased("The PersistentVolume is being deleted, which cancels any delete delay.")
	case h.NotCSI:
		return erased("Only CSI volumes have a delete delay.")
	case h.Original:
		return erased("The driver is served by external-provisioner, which ignores delete delays.")
	case delay.IsTemporary(h.PV):
		return erased("A temporary volume has no delete delay.")
	case h.ClassUnknown:
		return uncertain("The delete delay of the StorageClass is unknown.")
	case configured.Duration == 0 && configured.Err == nil && !flagMayDelay:
		return erased("")
	case !h.Settings.OursPV(h.PV):
		return uncertain("The volume belongs to another provisioner, which ignores delete delays.")
	case !h.Ours:
		return uncertain("It is not confirmed that csi-provisioner serves the driver.")
	case configured.Err != nil:
		return uncertain("The delete delay is invalid.")
	case configured.Duration == 0:
		return uncertain("The sidecar's --delete-delay is unknown.")
	default:
		return PodExit{ErasedIn: "pod exit+" + length, Text: "the data is kept for " + length + ", and then erased"}
	}
}
