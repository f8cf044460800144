package provisioning

import (
	"slices"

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

// VolumeName returns the name that a volume gets from the prefix and its claim's UID. That is also
// the name of the lock that is held while the volume is created, even if a template names it.
func (s Settings) VolumeName(claimUID types.UID) (string, error) {
	return volume.Name(s.VolumeNamePrefix, s.VolumeNameUUIDLength, claimUID)
}

// LockNames returns the locks to hold so that the volume of pv isn't being created meanwhile: those
// of its name, of the claim that it was created for, and of the claim that it refers to now.
func (s Settings) LockNames(pv *corev1.PersistentVolume) []string {
	names := []string{pv.Name}
	uids := []types.UID{volume.UIDIn(pv.Name)}
	if ref := pv.Spec.ClaimRef; ref != nil {
		uids = append(uids, ref.UID)
	}

	for _, uid := range uids {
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

// HasEarlierName reports whether pv is named for the claim in its claimRef, but has a different
// name than the current flags would give it.
func (s Settings) HasEarlierName(pv *corev1.PersistentVolume) bool {
	ref := pv.Spec.ClaimRef
	return ref != nil && !s.hasCurrentName(pv.Name, ref) && volume.NamedAfter(pv.Name, ref.UID)
}

func (s Settings) hasCurrentName(pvName string, ref *corev1.ObjectReference) bool {
	var claim corev1.PersistentVolumeClaim
	claim.Namespace = ref.Namespace
	claim.Name = ref.Name
	claim.UID = ref.UID
	name, err := s.ClaimVolumeName(&claim)
	return err == nil && name == pvName
}
