package deleted

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// savedClaim is the copy that a restart keeps of the claim that it replaces, in the PV's receipt.
// It has no owner references, because an owner that is gone would make the garbage collector delete
// the new claim.
type savedClaim struct {
	Labels      map[string]string `json:"labels,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`
	// Without its ManagedFields, the next server-side apply that changes the claim would conflict.
	ManagedFields []metav1.ManagedFieldsEntry `json:"managedFields,omitempty"`
	// Spec includes the data source, which is immutable, so the next apply would fail without it.
	Spec corev1.PersistentVolumeClaimSpec `json:"spec"`
}

// provisioningAnnotations describe how a claim got its volume, so the new claim must not inherit
// them. With AnnBindCompleted, it would be Lost.
var provisioningAnnotations = []string{
	storagehelpers.AnnBindCompleted,
	wellknown.AnnStorageProvisioner,
	wellknown.AnnBetaStorageProvisioner,
	wellknown.AnnProvisioningInProgress,
	wellknown.AnnSelectedNode,
	wellknown.AnnAlphaSelectedNode,
}

// saveClaim returns the copy of a claim that is about to be replaced.
func saveClaim(claim *corev1.PersistentVolumeClaim) *savedClaim {
	claim = claim.DeepCopy()
	for _, key := range provisioningAnnotations {
		delete(claim.Annotations, key)
	}
	return &savedClaim{
		Labels:        claim.Labels,
		Annotations:   claim.Annotations,
		ManagedFields: claim.ManagedFields,
		Spec:          claim.Spec,
	}
}

// claimFor returns the new claim. It names the plan's volume, so that nothing is provisioned or
// cloned again.
func (c *savedClaim) claimFor(p plan) *corev1.PersistentVolumeClaim {
	claim := &corev1.PersistentVolumeClaim{
		Namespace:   p.target.Namespace,
		Name:        p.target.Name,
		Labels:      c.Labels,
		Annotations: c.Annotations,
		Spec:        c.Spec,
	}
	claim.Spec.VolumeName = p.pv.Name
	return claim
}

// restartRecordFor returns the record of the plan's ongoing restart, or else the record with which
// a restart begins.
func (r *rescue) restartRecordFor(p plan) *restartRecord {
	if record := p.ongoingRestart(); record != nil {
		return record
	}

	record := &restartRecord{VolumeUID: p.pv.UID, ClaimUID: p.existingClaim.UID}
	if p.interim != nil {
		record.Interim = p.interim.pv.Name
	}
	if !r.isRecreatedByStatefulSet(p) {
		record.Claim = saveClaim(p.existingClaim)
	}
	return record
}
