package deleted

import (
	"cmp"
	"encoding/json"

	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// newReceipt returns the value of wellknown.AnnUndeleted after the write.
func (p plan) newReceipt() (string, error) {
	// A volume keeps the name that it had before --as-claim, so that it can still be found by that name.
	r := receipt{From: cmp.Or(p.formerName(), p.claim.Name), SafeUntil: p.safe.until}
	if p.target != p.claim { // A repeated run looks for the name that was requested.
		r.From = cmp.Or(p.Claim, r.From)
	}
	finishesEarlierRun := p.receipt().To == p.target.Name
	if p.binds || p.creates || finishesEarlierRun || r.From != p.target.Name {
		r.To = p.target.Name
	}
	text, err := json.Marshal(r)
	return string(text), err
}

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

// patch returns the write for the version that was judged. The deleter's mark is conditional too, so only one succeeds.
func (p plan) patch() ([]byte, error) {
	text, err := p.newReceipt()
	if err != nil {
		return nil, err
	}
	var patch mergePatch
	patch.Metadata.ResourceVersion = p.pv.ResourceVersion
	patch.Metadata.Annotations = map[string]*string{
		wellknown.AnnUndeleted: &text,
		// With this annotation, Kubernetes offers the volume to all claims if its own gets another one.
		storagehelpers.AnnBoundByController: nil,
		// Only an outdated mark gets here, which a repeat could not tell from a valid one.
		wellknown.AnnDeletionBegun: nil,
		// With an opt-out, the next reinstall would get the volume that the application had in the meantime.
		wellknown.AnnRebind: nil, wellknown.AnnRebindCopiedFor: nil,
	}
	patch.Spec.ClaimRef = map[string]*string{"name": &p.target.Name, "uid": nil, "resourceVersion": nil}
	if p.binds { // Without its UID, a claim from saved YAML stays Lost.
		patch.Spec.ClaimRef["uid"] = new(string(p.existing.UID))
	}
	return json.Marshal(patch)
}

// receiptPatch returns a write of the receipt alone, for any version.
func (p plan) receiptPatch() ([]byte, error) {
	text, err := p.newReceipt()
	if err != nil {
		return nil, err
	}
	var patch mergePatch
	patch.Metadata.Annotations = map[string]*string{wellknown.AnnUndeleted: &text}
	return json.Marshal(patch)
}

// retainPatch sets Retain on the version that was read. That version is not Released, so if the write succeeds, no
// provisioner can have begun to delete the volume.
func (v *volume) retainPatch() ([]byte, error) {
	var patch mergePatch
	patch.Metadata.ResourceVersion = v.pv.ResourceVersion
	patch.Spec.Policy = corev1.PersistentVolumeReclaimRetain
	return json.Marshal(patch)
}
