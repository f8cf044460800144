package provisioning

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// ClaimVolumeName returns the name of a new volume, and of its PersistentVolume, for the claim. The outcome of an error
// is Failed.
func (s Settings) ClaimVolumeName(claim *corev1.PersistentVolumeClaim) (string, error) {
	if s.VolumeNameTemplate.Text != "" {
		return s.VolumeNameTemplate.Name(claim)
	}
	return s.VolumeName(claim.UID)
}

// VolumeName is ClaimVolumeName without a template. Whatever name the volume of the claim with this UID has, this is the
// name of the lock that is held while it is created.
func (s Settings) VolumeName(claimUID types.UID) (string, error) {
	return volume.Name(s.VolumeNamePrefix, s.VolumeNameUUIDLength, claimUID)
}

// LockNames returns the locks that exclude the creation of the volume of pv: that of its name, and those of the claim
// that it was made for and of the one that it refers to now.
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

// NamedForItsClaim reports whether pv has the name that these flags, or earlier ones, give the volume of its claim.
func (s Settings) NamedForItsClaim(pv *corev1.PersistentVolume) bool {
	return pv.Spec.ClaimRef != nil && s.isNamedFor(pv.Name, pv.Spec.ClaimRef)
}

func (s Settings) isNamedFor(pvName string, claim *corev1.ObjectReference) bool {
	return volume.NamedAfter(pvName, claim.UID) || s.hasCurrentName(pvName, claim)
}

// HasEarlierName reports whether pv was named for its claim by other flags than these.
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
