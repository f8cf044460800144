package shield

import (
	"maps"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// FieldManager is the manager with which the sidecar adds the shield, and removes one that isn't needed
// anymore. The time of its entry in managedFields therefore says how long the proof was covered by
// the shield. The default manager would not do, because external-provisioner has the same one.
const FieldManager = "csi-provisioner-shield"

// Change has new values for annotations of a PV, as in a merge patch: nil removes the annotation. It
// must be written only to the version of the PV from which it was made.
type Change map[string]*string

// AppliedTo returns a read-only version of pv with the change.
func (c Change) AppliedTo(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
	changed := *pv
	changed.Annotations = maps.Clone(pv.Annotations)
	for key, value := range c {
		if value == nil {
			delete(changed.Annotations, key)
		} else {
			metav1.SetMetaDataAnnotation(&changed.ObjectMeta, key, *value)
		}
	}
	return &changed
}

// Fits reports whether the PV can have the shield without confusing another controller.
func Fits(pv *corev1.PersistentVolume) bool {
	if pv.Spec.CSI != nil {
		return true
	}
	// The syncer of vSphere would take a PV without migrated-to for missing.
	isMigrated := Provisioner(pv) != "" && pv.Annotations[wellknown.AnnMigratedTo] != ""
	return isMigrated && pv.Spec.VsphereVolume == nil //nolint:staticcheck // Users still have such PVs.
}

// IsNeeded reports whether external-provisioner might erase the volume if the PV had no shield. That
// program looks only at the phase and the policy, so a reservation in claimRef doesn't stop it.
func IsNeeded(pv *corev1.PersistentVolume) bool {
	return isReleased(pv) && pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
}

// IsStale reports whether the PV has a shield that it no longer needs. If that stayed,
// external-provisioner would leave the volume behind after its next release.
func IsStale(pv *corev1.PersistentVolume) bool { return Has(pv) && !IsNeeded(pv) }

// Add returns the change that adds the shield, and removes any earlier proof.
func Add(pv *corev1.PersistentVolume) Change {
	change := withPrefix(pv)
	change[wellknown.AnnMigratedTo] = nil // External-provisioner would go by this. Kubernetes restores it later.
	change[wellknown.AnnIntact] = nil
	return change
}

// AddWithProof returns the change that adds the shield and the proof. pv must have a claimRef.
func AddWithProof(pv *corev1.PersistentVolume) Change {
	change := Add(pv)
	change[wellknown.AnnIntact] = new(proofFor(pv))
	return change
}

// Remove returns the change that removes the shield, or nil if the PV has none. The proof goes too,
// unless the volume is still released and has Retain, so that a rescue can rely on it.
func Remove(pv *corev1.PersistentVolume) Change {
	if !Has(pv) {
		return nil
	}
	change := withoutPrefix(pv)
	if !isReleased(pv) || pv.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimRetain {
		change[wellknown.AnnIntact] = nil
	}
	return change
}

// HasProof reports whether the PV has the proof for its current release. A proof that was copied from
// another object, or is left from an earlier PVC, doesn't count.
func HasProof(pv *corev1.PersistentVolume) bool {
	return pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID != "" && pv.Annotations[wellknown.AnnIntact] == proofFor(pv)
}

func proofFor(pv *corev1.PersistentVolume) string { return string(pv.UID + "/" + pv.Spec.ClaimRef.UID) }

func isReleased(pv *corev1.PersistentVolume) bool {
	return pv.Status.Phase == corev1.VolumeReleased || pv.Status.Phase == corev1.VolumeFailed
}
