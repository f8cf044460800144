package rebind

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

// maxListedVolumes is how many earlier volumes a message lists at most, so that the advice after
// the list still fits into a Kubernetes event.
const maxListedVolumes = 4

// FreshVolumeAdvice says how a recreated claim can get a new volume instead of its earlier one. The
// warning comes before the command, because a long event is truncated at its end.
func FreshVolumeAdvice(claim *corev1.PersistentVolumeClaim) string {
	if namesVolume(claim) {
		return noOtherVolume + ". Unless the volume has Retain, deleting the PVC can erase the data"
	}
	return erasureNote + ". " + optOutAdvice(claim)
}

const (
	erasureNote   = "Unless it has Retain, a volume that the PVC gives up is erased when its delay ends, possibly immediately"
	noOtherVolume = "The PVC names this volume, and cannot get another one"
)

func optOutAdvice(claim *corev1.PersistentVolumeClaim) string {
	if namesVolume(claim) {
		return noOtherVolume
	}
	return "For a new, empty volume, run: " + hint.Command(remedy.RequestNewVolume(claim))
}

// CommandsForTenant returns the commands in the claim's events that change only the claim itself.
func CommandsForTenant(claim *corev1.PersistentVolumeClaim) []hint.Line {
	return []hint.Line{remedy.RequestNewVolume(claim), remedy.RemoveRestoreLabel(claim, labelVeleroRestore)}
}

// expires reports whether the volume is deleted after its delete delay, unless something holds it.
func (v PVWithDelay) expires() bool { return !v.isRetained() && !v.IsReserved() }

// deadline returns a phrase that says when the delete delay of an expiring volume ends.
func (v PVWithDelay) deadline() string {
	switch {
	case v.Delay.Err != nil:
		return "when its value is corrected, or later"
	case v.PV.Status.Phase != corev1.VolumeReleased, v.Delay.FromSeen, v.Delay.Until.IsZero():
		// The delay has not begun, or the time of the release is not known for certain.
		return delay.Format(v.Delay.Duration) + " after its release"
	}
	return "at " + v.Delay.Until.UTC().Format(time.RFC3339)
}

func (v PVWithDelay) retainCommand() string { return hint.Command(remedy.Retain(v.PV.Name)) }

// lifetime says how long the volume is kept.
func (v PVWithDelay) lifetime() string {
	if v.expires() {
		return "Its delete delay ends " + v.deadline()
	}
	return "It is kept without a deadline"
}

// lifetimeWhileHeld is like lifetime, for a volume that a waiting claim keeps beyond its deadline.
func (v PVWithDelay) lifetimeWhileHeld() string {
	if v.expires() {
		return v.lifetime() +
			". After that, deleting this PVC erases the data, unless an administrator first runs: " + v.retainCommand()
	}
	return v.lifetime()
}

// excludeAdvice completes a sentence such as "To give up the older one, " with the command that
// excludes a volume from rebinding. The command is safe only while the PVC waits. If the PVC has
// already got the volume, the command keeps the next PVC of that name from getting the volume back.
func excludeAdvice(pvName string) string {
	return "an administrator can run this only while the PVC waits, or a reinstall gets the wrong volume: " +
		hint.Command(remedy.ExcludeVolume(pvName))
}

func errUnknownValue(owner, value string) error {
	return fmt.Errorf("the annotation %s of %s is %.50q: set it to %q, %q or %q",
		wellknown.AnnRebind, owner, value, SameNamespace, Always, Never)
}

func errNotReleased(pv *corev1.PersistentVolume) error {
	return fmt.Errorf(
		"kube-controller-manager has not released PersistentVolume %s from the earlier PVC of this name yet", pv.Name)
}

func errNotBound(pv *corev1.PersistentVolume) error {
	return fmt.Errorf(
		"PersistentVolume %s is reserved for the PVC, and waits to be bound by kube-controller-manager", pv.Name)
}

func errNotHandedOver(pv *corev1.PersistentVolume) error {
	return fmt.Errorf("kube-controller-manager has not named the provisioner on the PVC yet. "+
		"The PVC then gets PersistentVolume %s, unless Kubernetes finds an Available volume first", pv.Name)
}

func errMisfit(claim *corev1.PersistentVolumeClaim, v PVWithDelay, difference string) error {
	alternative := optOutAdvice(claim)
	// Warn that a volume which is given up gets erased. A PVC that names its volume cannot give it
	// up, so the warning in lifetimeWhileHeld is enough.
	if v.expires() && !namesVolume(claim) {
		alternative = FreshVolumeAdvice(claim)
	}
	return fmt.Errorf(
		"the earlier volume does not fit: %s. That is PersistentVolume %s. %s. To get its data, recreate the PVC so that it fits. %s",
		difference, v.PV.Name, v.lifetimeWhileHeld(), alternative)
}

func errRestored(claim *corev1.PersistentVolumeClaim, v PVWithDelay) error {
	return fmt.Errorf(
		"the PVC was restored by Velero, and a file restore would overwrite its earlier volume. That is PersistentVolume %s. %s. "+
			"Only if no files are going to be restored into the PVC, end the wait with: %s",
		v.PV.Name, v.lifetimeWhileHeld(), hint.Command(remedy.RemoveRestoreLabel(claim, labelVeleroRestore)))
}

// errNeedsAdministrator is for a volume v that is older than the claim's namespace, and so may
// belong to another tenant. latest are the volumes that may have the latest data.
func errNeedsAdministrator(claim *corev1.PersistentVolumeClaim, v PVWithDelay, latest []PVWithDelay) error {
	if others := slices.DeleteFunc(latest, func(other PVWithDelay) bool { return other.PV == v.PV }); len(others) > 0 {
		// With long names, the last command doesn't fit into an event, so the commands that recover
		// data come first.
		return fmt.Errorf("PersistentVolume %s may have the latest data, and so may one that predates the namespace. %s. "+
			"To give up the older one, %s. If that is yours, an administrator can bind it: %s. %s",
			others[len(others)-1].PV.Name, erasureNote, excludeAdvice(v.PV.Name),
			hint.Command(remedy.Bind(v.PV, claim)), optOutAdvice(claim))
	}
	return fmt.Errorf("PersistentVolume %s predates the namespace, but probably has the latest data, "+
		"and is kept for now. %s. %s", v.PV.Name, bindAdvice(claim, v), FreshVolumeAdvice(claim))
}

func bindAdvice(claim *corev1.PersistentVolumeClaim, v PVWithDelay) string {
	return "If the data is yours, an administrator can run: " + hint.Command(remedy.Bind(v.PV, claim))
}

// errNamedVolumeRefused is for a claim whose spec.volumeName names a volume that it may not get.
func errNamedVolumeRefused(claim *corev1.PersistentVolumeClaim, passedOver PassedOver) error {
	consequence := noOtherVolume
	if passedOver.expires() {
		// The user is likely to recreate the PVC, but that PVC is all that keeps the volume.
		consequence += ". Deleting the PVC can erase the data"
	}

	if DeletionBegun(passedOver.PV) || passedOver.PV.DeletionTimestamp != nil {
		// The data may be gone, so the message does not suggest binding the volume.
		passedOver.Reason = BeingDeleted
		return fmt.Errorf("%s. %s", passedOver, consequence)
	}
	return fmt.Errorf("%s. %s. %s", passedOver, consequence, bindAdvice(claim, passedOver.PVWithDelay))
}

func errSeveralCandidates(claim *corev1.PersistentVolumeClaim, candidates []PVWithDelay) error {
	var listed []string
	for _, v := range candidates[:min(len(candidates), maxListedVolumes)] {
		listed = append(listed, fmt.Sprintf("%s (created %s)",
			v.PV.Name, v.PV.CreationTimestamp.UTC().Format(time.RFC3339)))
	}
	if more := len(candidates) - len(listed); more > 0 {
		listed = append(listed, fmt.Sprintf("and %d more", more))
	}

	return fmt.Errorf("several earlier volumes are left, so choose one. Most recently released first: %s. "+
		"Without Retain, any other is erased when its delay ends, possibly immediately. "+
		"For each VOLUME that you don't want, %s. %s",
		strings.Join(listed, ", "), excludeAdvice("VOLUME"), optOutAdvice(claim))
}

// String says why the claim does not get the volume.
func (p PassedOver) String() string {
	return fmt.Sprintf("PersistentVolume %s of an earlier PVC of this name is not used: %s",
		p.PV.Name, reasonTexts[p.Reason])
}

// Warning is like String, but adds how long the data is kept and how to get it. The message doesn't
// call that data the latest, because after a manual restore, the volume that is passed over is empty.
func (p PassedOver) Warning() string {
	if p.Reason == BeingDeleted {
		return p.String()
	}
	lifetime := p.lifetime()
	if p.expires() {
		lifetime += ". To keep it longer, an administrator can run: " + p.retainCommand()
	}
	return fmt.Sprintf("%s. %s. If its data is yours and you need it, an administrator can run: %s",
		p, lifetime, hint.Plugin("explain pv/%s", p.PV.Name))
}

var reasonTexts = map[Reason]string{
	Unprotected:        "it has neither the reclaim policy Retain nor a delete delay",
	TooLate:            "the PVC was created after the end of its delete delay",
	VolumeOptsOut:      "it has the annotation " + wellknown.AnnRebind + "=" + Never,
	ClaimOptsOut:       "the PVC has the annotation " + wellknown.AnnRebind + "=" + Never,
	HasOwnVolume:       "the PVC is ephemeral, has a selector, is filled from elsewhere, or asks for a new volume",
	BeingDeleted:       "its deletion has begun",
	OlderThanNamespace: "it is older than the namespace, whose name may belong to another tenant now",
	FilledElsewhere:    "the PVC is filled from a data source, a backup or an import",
	BoundElsewhere:     "Kubernetes has bound the PVC to another volume",
}
