package rebind

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// Patch is a JSON merge patch for the version of a PersistentVolume that was judged. The API server refuses it for any
// other version, so a volume is either given to a claim or marked for its deletion, never both.
type Patch struct {
	Metadata patchedMetadata `json:"metadata"`
	Spec     patchedSpec     `json:"spec,omitzero"`
}

type patchedMetadata struct {
	ResourceVersion string             `json:"resourceVersion"`
	Annotations     map[string]*string `json:"annotations,omitempty"` // A nil value removes one.
}

type patchedSpec struct {
	ClaimRef patchedReference `json:"claimRef"`
}

type patchedReference struct {
	UID             types.UID `json:"uid"`
	ResourceVersion string    `json:"resourceVersion"`
}

// BindPatch gives pv to the claim.
func BindPatch(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) Patch {
	patch := annotate(pv, keepReserved())
	patch.Spec.ClaimRef = patchedReference{UID: claim.UID, ResourceVersion: claim.ResourceVersion}
	return patch
}

// keepReserved removes the annotation with which kube-controller-manager clears claimRef if it has chosen another volume
// for the claim. Any claim could then take the data.
func keepReserved() map[string]*string {
	return map[string]*string{storagehelpers.AnnBoundByController: nil}
}

// OptOutPatch excludes pv, which must have a claimRef, until it is given to another claim. Other releases read it.
func OptOutPatch(pv *corev1.PersistentVolume) Patch {
	return annotate(pv, map[string]*string{
		wellknown.AnnRebind: new(Never), wellknown.AnnRebindCopiedFor: new(string(pv.Spec.ClaimRef.UID)),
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

// StaleOptOutPatch removes what OptOutPatch has written, so that a later opt-out of a user counts. It returns false
// unless pv has been bound again since.
func StaleOptOutPatch(pv *corev1.PersistentVolume) (Patch, bool) {
	// No sidecar may have run while the volume was Bound.
	wasBound := pv.Status.Phase == corev1.VolumeBound || pv.Status.Phase == corev1.VolumeReleased
	if !wasBound || !hasStaleOptOut(pv) || pv.Spec.ClaimRef.UID == "" {
		return Patch{}, false
	}
	return annotate(pv, map[string]*string{wellknown.AnnRebind: nil, wellknown.AnnRebindCopiedFor: nil}), true
}

// MarkPatch says that DeleteVolume is about to be called for pv, which must have a claimRef. Later releases read it.
func MarkPatch(pv *corev1.PersistentVolume) Patch {
	return annotate(pv, map[string]*string{wellknown.AnnDeletionBegun: new(string(pv.Spec.ClaimRef.UID))})
}

func annotate(pv *corev1.PersistentVolume, annotations map[string]*string) Patch {
	return Patch{Metadata: patchedMetadata{ResourceVersion: pv.ResourceVersion, Annotations: annotations}}
}
