package provisioning

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// ClaimVolumeName returns the name for a new volume of the claim, which is also the name of its
// PersistentVolume. It uses --volume-name-template if that is set. An error has the outcome Failed.
func (s Settings) ClaimVolumeName(claim *corev1.PersistentVolumeClaim) (string, error) {
	if s.VolumeNameTemplate.Text != "" {
		return s.VolumeNameTemplate.Name(claim)
	}
	return s.VolumeName(claim.UID)
}

// VolumeName returns the name that a volume gets from the prefix and its claim's UID. The sidecar
// holds a lock with this name while it creates the volume, even if a template names the volume.
func (s Settings) VolumeName(claimUID types.UID) (string, error) {
	return volume.Name(s.VolumeNamePrefix, s.VolumeNameUUIDLength, claimUID)
}

// LockNames returns the names of the locks that a caller must hold to be sure that the volume of pv
// isn't being created at the same time. There are up to three: the name of pv, the lock of the claim
// that pv was created for, and the lock of the claim that pv refers to now.
func (s Settings) LockNames(pv *corev1.PersistentVolume) []string {
	names := []string{pv.Name}
	uids := []types.UID{volume.UIDIn(pv.Name)}
	if ref := pv.Spec.ClaimRef; ref != nil {
		uids = append(uids, ref.UID)
	}

	for _, uid := range uids {
		// VolumeName fails only for an empty UID, which has no lock.
		if name, err := s.VolumeName(uid); err == nil && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// NamedForItsClaim reports whether the current naming flags, or any earlier values of them, could
// have produced the name of pv for the claim in its claimRef.
func (s Settings) NamedForItsClaim(pv *corev1.PersistentVolume) bool {
	return pv.Spec.ClaimRef != nil && s.isNamedFor(pv.Name, pv.Spec.ClaimRef)
}

func (s Settings) isNamedFor(pvName string, claim *corev1.ObjectReference) bool {
	return volume.NamedAfter(pvName, claim.UID) || s.hasCurrentName(pvName, claim)
}

// IsEarlierName reports whether a PV is named for the claim in its claimRef, but has a different
// name than the current flags would give it.
func (s Settings) IsEarlierName(pvName string, claim *corev1.ObjectReference) bool {
	return !s.hasCurrentName(pvName, claim) && volume.NamedAfter(pvName, claim.UID)
}

// hasCurrentName reports whether the current flags give this name to the volume of the claim in ref.
func (s Settings) hasCurrentName(pvName string, ref *corev1.ObjectReference) bool {
	var claim corev1.PersistentVolumeClaim
	claim.Namespace = ref.Namespace
	claim.Name = ref.Name
	claim.UID = ref.UID
	name, err := s.ClaimVolumeName(&claim)
	return err == nil && name == pvName
}

// LooksShortened reports whether --volume-name-uuid-length could have produced this name for some PVC.
func (s Settings) LooksShortened(pvName string) bool {
	digits, hasPrefix := strings.CutPrefix(pvName, s.VolumeNamePrefix+"-")
	const uidDigits = 32
	return hasPrefix && len(digits) == min(s.VolumeNameUUIDLength, uidDigits) && strings.Trim(digits, "0123456789abcdef") == ""
}
