package deleted

import (
	"encoding/json"
	"maps"

	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// mergePatch is a JSON merge patch of a PersistentVolume, in which nil removes a key.
type mergePatch struct {
	Metadata struct {
		ResourceVersion string             `json:"resourceVersion,omitempty"`
		Annotations     map[string]*string `json:"annotations,omitempty"`
	} `json:"metadata"`
	Spec struct {
		ClaimRef map[string]*string                   `json:"claimRef,omitempty"`
		Policy   corev1.PersistentVolumeReclaimPolicy `json:"persistentVolumeReclaimPolicy,omitempty"`
	} `json:"spec,omitzero"`
}

// withReceipt returns a patch that writes the receipt to that version of the PersistentVolume, or to any version for "".
func withReceipt(r receipt, version string) (patch mergePatch) {
	text, _ := json.Marshal(r) // All its parts came from JSON or are strings.
	patch.Metadata.ResourceVersion = version
	patch.Metadata.Annotations = map[string]*string{wellknown.AnnUndeleted: new(string(text))}
	return patch
}

// reservePatch returns the write for the version that was judged. The deleter's mark is conditional too, so only one succeeds.
func (p plan) reservePatch(restart *restartRecord) mergePatch {
	patch := withReceipt(p.newReceipt(restart), p.pv.ResourceVersion)
	maps.Copy(patch.Metadata.Annotations, map[string]*string{
		// With this annotation, Kubernetes offers the volume to all claims if its own gets another one.
		storagehelpers.AnnBoundByController: nil,
		// Only an outdated mark gets here, which a repeat could not tell from a valid one.
		wellknown.AnnDeletionBegun: nil,
		// With an opt-out, the next reinstall would get the volume that the application had in the meantime.
		wellknown.AnnRebind: nil, wellknown.AnnRebindCopiedFor: nil,
	})
	patch.Spec.ClaimRef = map[string]*string{"name": &p.target.Name, "uid": nil, "resourceVersion": nil}
	if p.binds() { // Without its UID, a claim from saved YAML stays Lost.
		patch.Spec.ClaimRef["uid"] = new(string(p.existing.UID))
	}
	return patch
}

// finishPatch records that the restart has ended, and removes the copy of the claim.
func (p plan) finishPatch() mergePatch {
	r := p.receipt()
	r.Restart = new(*r.Restart)
	r.Restart.Claim, r.Restart.Finished = nil, true
	return withReceipt(r, p.pv.ResourceVersion)
}

// retainPatch sets Retain on the version that was read. If that version is not Released and the write succeeds, no
// provisioner can have begun to delete the volume.
func (v *volume) retainPatch() mergePatch {
	var patch mergePatch
	patch.Metadata.ResourceVersion = v.pv.ResourceVersion
	patch.Spec.Policy = corev1.PersistentVolumeReclaimRetain
	return patch
}
