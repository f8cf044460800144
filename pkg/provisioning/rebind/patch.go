package rebind

import (
	"maps"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// Patch is a JSON merge patch for a PersistentVolume. It includes the resource version on which the
// decision was based, and the API server rejects it for any other version. A volume is therefore
// either given to a recreated claim or marked for deletion, but never both.
type Patch struct {
	Metadata patchedMetadata `json:"metadata"`
	Spec     patchedSpec     `json:"spec,omitzero"`
}

type patchedMetadata struct {
	ResourceVersion string             `json:"resourceVersion"`
	Annotations     map[string]*string `json:"annotations,omitempty"` // A nil value removes the annotation.
}

type patchedSpec struct {
	ClaimRef patchedReference `json:"claimRef"`
}

type patchedReference struct {
	UID             types.UID `json:"uid"`
	ResourceVersion string    `json:"resourceVersion"`
}

// BindPatch returns the patch that reserves pv for the claim, by writing the claim's UID into
// claimRef. kube-controller-manager then binds the two.
func BindPatch(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) Patch {
	patch := annotate(pv, keepReserved())
	patch.Spec.ClaimRef = patchedReference{UID: claim.UID, ResourceVersion: claim.ResourceVersion}
	return patch
}

// keepReserved returns the change that removes the bound-by-controller annotation. If the
// annotation stayed, and kube-controller-manager chose another volume for the claim, it would clear
// claimRef. Any claim could then take the data.
func keepReserved() map[string]*string {
	return map[string]*string{storagehelpers.AnnBoundByController: nil}
}

// OptOutPatch returns the patch that excludes pv from rebinding until it is given to another claim.
// pv must have a claimRef. Other releases of the sidecar read these annotations too.
func OptOutPatch(pv *corev1.PersistentVolume) Patch {
	return annotate(pv, map[string]*string{
		wellknown.AnnRebind:          new(Never),
		wellknown.AnnRebindCopiedFor: new(string(pv.Spec.ClaimRef.UID)),
	})
}

// WithOptOut returns a copy of pv that has the annotations of OptOutPatch.
func WithOptOut(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
	excluded := pv.DeepCopy()
	for key, value := range OptOutPatch(pv).Metadata.Annotations {
		metav1.SetMetaDataAnnotation(&excluded.ObjectMeta, key, *value)
	}
	return excluded
}

// StaleOptOutPatch returns the patch that removes the annotations of OptOutPatch, so that a user's
// later opt-out takes effect. It returns false unless pv has those annotations, and has since been
// bound to another claim.
func StaleOptOutPatch(pv *corev1.PersistentVolume) (Patch, bool) {
	// Released counts too, because the sidecar may have been down while the volume was Bound.
	wasBound := pv.Status.Phase == corev1.VolumeBound || pv.Status.Phase == corev1.VolumeReleased
	if !wasBound || !hasStaleOptOut(pv) || pv.Spec.ClaimRef.UID == "" {
		return Patch{}, false
	}
	return annotate(pv, map[string]*string{wellknown.AnnRebind: nil, wellknown.AnnRebindCopiedFor: nil}), true
}

// MarkPatch returns the patch that records that DeleteVolume is about to be called for pv, which
// must have a claimRef, and removes its shield. Later releases of the sidecar read the annotation too.
func MarkPatch(pv *corev1.PersistentVolume) Patch {
	annotations := map[string]*string{wellknown.AnnDeletionBegun: new(string(pv.Spec.ClaimRef.UID))}
	maps.Copy(annotations, shield.Remove(pv))
	return annotate(pv, annotations)
}

// StampPatch returns the patch that sets the annotation deletion-sent.
func StampPatch(pv *corev1.PersistentVolume, stamp string) Patch {
	return annotate(pv, map[string]*string{wellknown.AnnDeletionSent: &stamp})
}

func annotate(pv *corev1.PersistentVolume, annotations map[string]*string) Patch {
	return Patch{Metadata: patchedMetadata{ResourceVersion: pv.ResourceVersion, Annotations: annotations}}
}
