package rebind

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// maxNamed is the number of volumes that a message names, so that the way out still fits into an event.
const maxNamed = 4

// FreshVolumeAdvice says how the claim gets a new volume in place of an earlier one. The danger comes before the command,
// because a long event is cut at its end.
func FreshVolumeAdvice(claim *corev1.PersistentVolumeClaim) string {
	if namesVolume(claim) {
		return noOtherVolume
	}
	return "Unless it has Retain, a volume that the claim gives up is erased when its delay is over, which may be at once. " + optOutAdvice(claim)
}

const noOtherVolume = "The claim names this volume, and can get no other"

func optOutAdvice(claim *corev1.PersistentVolumeClaim) string {
	if namesVolume(claim) {
		return noOtherVolume
	}
	return fmt.Sprintf("For a new, empty volume, run: kubectl annotate --overwrite -n %s pvc %s %s=%s",
		claim.Namespace, claim.Name, wellknown.AnnRebind, Never)
}

// expires reports whether the volume is deleted if nothing holds it.
func (v Volume) expires() bool { return !v.isRetained() && v.PV.Spec.ClaimRef.UID != "" }

// deadline says when the delay of a volume that expires is over.
func (v Volume) deadline() string {
	switch {
	case v.Delay.Err != nil:
		return "when its value is corrected, or later"
	case v.PV.Status.Phase != corev1.VolumeReleased, v.Delay.FromSeen, v.Delay.Until.IsZero():
		return v.Delay.Duration.String() + " after its release"
	}
	return "at " + v.Delay.Until.UTC().Format(time.RFC3339)
}

func (v Volume) retainCommand() string {
	return setOff(fmt.Sprintf(`kubectl patch pv %s -p '{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}'`, v.PV.Name))
}

// setOff shows where a command ends, so that nobody copies the full stop after it.
func setOff(command string) string { return "`" + command + "`" }

func errUnknownValue(owner, value string) error {
	return fmt.Errorf("the annotation %s of %s is %.50q: set it to %q, %q or %q",
		wellknown.AnnRebind, owner, value, SameNamespace, Always, Never)
}

func errNotReleased(pv *corev1.PersistentVolume) error {
	return fmt.Errorf("kube-controller-manager has not released PersistentVolume %s from the earlier claim of this name yet", pv.Name)
}

func errNotBound(pv *corev1.PersistentVolume) error {
	return fmt.Errorf("PersistentVolume %s is reserved for the claim, and waits to be bound by kube-controller-manager", pv.Name)
}

func errNotHandedOver(pv *corev1.PersistentVolume) error {
	return fmt.Errorf("kube-controller-manager has not named the provisioner on the claim yet. "+
		"The claim then gets PersistentVolume %s, unless Kubernetes finds an Available volume first", pv.Name)
}

func errMisfit(claim *corev1.PersistentVolumeClaim, v Volume, difference string) error {
	const advice = "of the earlier claim of this name does not fit: %s. To get its data, create the claim again so that it fits. %s"
	if !v.expires() {
		return fmt.Errorf("PersistentVolume %s "+advice, v.PV.Name, difference, optOutAdvice(claim))
	}
	return fmt.Errorf("the delete delay of PersistentVolume %s ends %s. After that, deleting this claim deletes the data, "+
		"unless you first run: %s. That volume "+advice, v.PV.Name, v.deadline(), v.retainCommand(), difference, FreshVolumeAdvice(claim))
}

// errNeedsAdministrator is for a volume that is older than its namespace. latest are the candidates that may have the latest data.
func errNeedsAdministrator(claim *corev1.PersistentVolumeClaim, v Volume, latest []Volume) error {
	if others := slices.DeleteFunc(latest, func(other Volume) bool { return other.PV == v.PV }); len(others) > 0 {
		return fmt.Errorf("PersistentVolume %s may have the latest data, and so may %s, which predates the namespace. %s. %s. "+
			"To give up only the older one, run: kubectl annotate --overwrite pv %[2]s %[5]s=%[6]s",
			others[len(others)-1].PV.Name, v.PV.Name, bindAdvice(claim, v), FreshVolumeAdvice(claim), wellknown.AnnRebind, Never)
	}
	return fmt.Errorf("PersistentVolume %s predates the namespace, but probably has the latest data, "+
		"and is kept for now. %s. %s", v.PV.Name, bindAdvice(claim, v), FreshVolumeAdvice(claim))
}

func bindAdvice(claim *corev1.PersistentVolumeClaim, v Volume) string {
	return "If the data is yours, an administrator can run: " + setOff(undo.Bind("kubectl", v.PV.Name, claim))
}

func errNamedInVain(claim *corev1.PersistentVolumeClaim, p PassedOver) error {
	if DeletionBegun(p.PV) || p.PV.DeletionTimestamp != nil { // The data may be gone, so nobody is told to bind it.
		p.Reason = BeingDeleted
		return fmt.Errorf("%s. %s", p, noOtherVolume)
	}
	return fmt.Errorf("%s. %s. %s", p, noOtherVolume, bindAdvice(claim, p.Volume))
}

func errSeveral(claim *corev1.PersistentVolumeClaim, candidates []Volume) error {
	var named []string
	for _, v := range candidates[:min(len(candidates), maxNamed)] {
		named = append(named, fmt.Sprintf("%s (created %s)", v.PV.Name, v.PV.CreationTimestamp.UTC().Format(time.RFC3339)))
	}
	if more := len(candidates) - len(named); more > 0 {
		named = append(named, fmt.Sprintf("and %d more", more))
	}
	return fmt.Errorf("the claim waits for a choice among the volumes of earlier claims of this name, last released first: %s. "+
		"Unless it has Retain, each volume that the claim does not get is erased when its delay is over, which may be at once. "+
		"For each PersistentVolume that it is not to get, run: kubectl annotate --overwrite pv VOLUME %s=%s. %s",
		strings.Join(named, ", "), wellknown.AnnRebind, Never, optOutAdvice(claim))
}

// String says why the claim does not get the volume.
func (p PassedOver) String() string {
	return fmt.Sprintf("PersistentVolume %s of an earlier claim of this name is passed over: %s", p.PV.Name, reasonTexts[p.Reason])
}

// Warning is String with how long the data is kept, and how to get it. It does not call that data the latest: after an
// undo by hand, the volume that is passed over is the empty one.
func (p PassedOver) Warning() string {
	if p.Reason == BeingDeleted {
		return p.String()
	}
	kept := "It is kept without a deadline"
	if p.expires() {
		kept = fmt.Sprintf("Its delete delay ends %s. To keep it longer, run: %s", p.deadline(), p.retainCommand())
	}
	return fmt.Sprintf("%s. %s. If its data is yours and you need it, an administrator can run: %s",
		p, kept, "csi-provisioner explain pv/"+p.PV.Name)
}

var reasonTexts = map[Reason]string{
	Unprotected:        "it has neither the reclaim policy Retain nor a delete delay",
	TooLate:            "the claim was created after the end of its delete delay",
	VolumeOptsOut:      "it has the annotation " + wellknown.AnnRebind + "=" + Never,
	ClaimOptsOut:       "the claim has the annotation " + wellknown.AnnRebind + "=" + Never,
	HasOwnVolume:       "the claim is ephemeral, has a selector, is filled from elsewhere, or asks for a new volume",
	BeingDeleted:       "its deletion has begun",
	OlderThanNamespace: "it is older than the namespace, whose name may belong to another tenant now",
	FilledElsewhere:    "the claim is filled from a data source, a backup or an import",
	BoundElsewhere:     "Kubernetes has bound the claim to another volume",
}
