package rebind

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// Patch is a JSON merge patch for the version of a PersistentVolume that was judged. The API server refuses it for any
// other version, so a volume is either given to a claim or marked for its deletion, never both.
type Patch struct {
	Metadata patchedMetadata `json:"metadata"`
	Spec     patchedSpec     `json:"spec,omitzero"`
}

type patchedMetadata struct {
	ResourceVersion string            `json:"resourceVersion"`
	Annotations     map[string]string `json:"annotations,omitempty"`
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
	return Patch{
		Metadata: patchedMetadata{ResourceVersion: pv.ResourceVersion},
		Spec:     patchedSpec{ClaimRef: patchedReference{UID: claim.UID, ResourceVersion: claim.ResourceVersion}},
	}
}

// OptOutPatch excludes pv from rebinding.
func OptOutPatch(pv *corev1.PersistentVolume) Patch { return annotate(pv, wellknown.AnnRebind, Never) }

// MarkPatch says that DeleteVolume is about to be called for pv, which must have a claimRef. Later releases read it.
func MarkPatch(pv *corev1.PersistentVolume) Patch {
	return annotate(pv, wellknown.AnnDeletionBegun, string(pv.Spec.ClaimRef.UID))
}

func annotate(pv *corev1.PersistentVolume, key, value string) Patch {
	return Patch{Metadata: patchedMetadata{ResourceVersion: pv.ResourceVersion, Annotations: map[string]string{key: value}}}
}
