package rebind

import (
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// maxNamed is the number of volumes that a message names, so that the way out still fits into an event.
const maxNamed = 4

// FreshVolumeAdvice says how the claim gets a new volume in place of an earlier one.
func FreshVolumeAdvice(claim *corev1.PersistentVolumeClaim) string {
	return fmt.Sprintf("For a new, empty volume, run: kubectl annotate --overwrite -n %s pvc %s %s=%s",
		claim.Namespace, claim.Name, wellknown.AnnRebind, Never)
}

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

func errMisfit(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, difference string) error {
	return fmt.Errorf("PersistentVolume %s of the earlier claim of this name does not fit: %s. "+
		"To get its data, create the claim again so that it fits, after you have set the reclaim policy of the volume to Retain if its delete delay is over. %s",
		pv.Name, difference, FreshVolumeAdvice(claim))
}

func errSeveral(claim *corev1.PersistentVolumeClaim, candidates []*corev1.PersistentVolume) error {
	var named []string
	for _, pv := range candidates[:min(len(candidates), maxNamed)] {
		named = append(named, fmt.Sprintf("%s (created %s)", pv.Name, pv.CreationTimestamp.UTC().Format(time.RFC3339)))
	}
	if more := len(candidates) - len(named); more > 0 {
		named = append(named, fmt.Sprintf("and %d more", more))
	}
	return fmt.Errorf("the claim waits for a choice among the volumes of earlier claims of this name: %s. "+
		"For each PersistentVolume that it is not to get, run: kubectl annotate --overwrite pv VOLUME %s=%s. %s",
		strings.Join(named, ", "), wellknown.AnnRebind, Never, FreshVolumeAdvice(claim))
}

// String says why the claim does not get the volume.
func (p PassedOver) String() string {
	return fmt.Sprintf("PersistentVolume %s of an earlier claim of this name is passed over: %s", p.PV.Name, reasonTexts[p.Reason])
}

var reasonTexts = map[Reason]string{
	Unprotected:   "it has neither the reclaim policy Retain nor a delete delay",
	TooLate:       "the claim was created after the end of its delete delay",
	VolumeOptsOut: "it has the annotation " + wellknown.AnnRebind + "=" + Never,
	ClaimOptsOut:  "the claim has the annotation " + wellknown.AnnRebind + "=" + Never,
	HasOwnVolume:  "the claim has a data source or a selector, is ephemeral, or asks for a new volume",
	BeingDeleted:  "its deletion has begun",
	OlderThanNamespace: "it is older than the namespace, whose name may belong to another tenant now. " +
		"If the data is yours, an administrator can give it to the claim",
}
