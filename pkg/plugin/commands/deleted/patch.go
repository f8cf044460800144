package deleted

import (
	"encoding/json"

	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// This file builds the patches with which undelete retains and reserves a PV, and removes its shield.

// mergePatch is a JSON merge patch of a PV. A nil value in one of its maps removes that key.
type mergePatch struct {
	Metadata struct {
		// ResourceVersion makes the write fail with a conflict if the PV has changed.
		ResourceVersion string             `json:"resourceVersion,omitempty"`
		Annotations     map[string]*string `json:"annotations,omitempty"`
	} `json:"metadata"`
	Spec struct {
		ClaimRef map[string]*string                   `json:"claimRef,omitempty"`
		Policy   corev1.PersistentVolumeReclaimPolicy `json:"persistentVolumeReclaimPolicy,omitempty"`
	} `json:"spec,omitzero"`

	// manager is the field manager of the write, or "" for the default one.
	manager string
}

// anyVersion is the resourceVersion of an unconditional patch.
const anyVersion = ""

// withReceipt returns a patch that writes the receipt to the given version of the PV.
func withReceipt(r receipt, resourceVersion string) mergePatch {
	// This can't fail, because all parts of a receipt came from JSON or are strings.
	text, _ := json.Marshal(r)

	var patch mergePatch
	patch.Metadata.ResourceVersion = resourceVersion
	patch.Metadata.Annotations = map[string]*string{wellknown.AnnUndeleted: new(string(text))}
	return patch
}

// reservePatch returns the patch that reserves the volume for the plan's target. restart is stored
// in the receipt, and may be nil.
//
// The patch applies only to the version of the PV on which the plan rests. The write with which the
// sidecar marks the start of a deletion is conditional too, so only one of the two succeeds.
// The shield must stay, because external-provisioner goes by the phase, which is still Released.
func (p plan) reservePatch(restart *restartRecord) mergePatch {
	patch := withReceipt(p.newReceipt(restart), p.pv.ResourceVersion)

	annotations := patch.Metadata.Annotations
	// With this annotation, Kubernetes would offer the volume to all claims if the target got
	// another volume.
	annotations[storagehelpers.AnnBoundByController] = nil
	// A valid mark has made the plan fail, so this one is outdated. A repeated run couldn't tell that.
	annotations[wellknown.AnnDeletionBegun] = nil
	// If this volume stayed opted out of rebinding, the next reinstall would get the volume that
	// the application had in the meantime.
	annotations[wellknown.AnnRebind] = nil
	annotations[wellknown.AnnRebindCopiedFor] = nil

	patch.Spec.ClaimRef = map[string]*string{"name": &p.target.Name, "uid": nil, "resourceVersion": nil}
	if p.bindsClaim() {
		// A claim that was created from saved YAML stays Lost unless the claimRef has its UID.
		patch.Spec.ClaimRef["uid"] = new(string(p.existingClaim.UID))
	}
	return patch
}

// finishPatch returns the patch that records the end of the plan's restart, and removes the copy of
// the claim from the receipt.
func (p plan) finishPatch() mergePatch {
	r := p.receipt()
	finished := *r.Restart
	finished.Claim = nil
	finished.Finished = true
	r.Restart = &finished
	return withReceipt(r, p.pv.ResourceVersion)
}

// retainPatch returns the patch that sets Retain on the version of the PV that was read. If that
// version isn't Released and the write succeeds, no provisioner can have begun to delete the volume.
func (v *volume) retainPatch() mergePatch {
	patch := mergePatch{manager: retainManager}
	patch.Metadata.ResourceVersion = v.pv.ResourceVersion
	patch.Spec.Policy = corev1.PersistentVolumeReclaimRetain
	return patch
}

// unshieldPatch returns the patch that removes the shield from this version of the PV.
func unshieldPatch(pv *corev1.PersistentVolume) []byte {
	var patch mergePatch
	patch.Metadata.ResourceVersion = pv.ResourceVersion
	patch.Metadata.Annotations = shield.Remove(pv)
	// This can't fail, because the patch has only strings.
	body, _ := json.Marshal(patch)
	return body
}
