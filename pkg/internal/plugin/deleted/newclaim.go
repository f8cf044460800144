package deleted

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// savedClaim is what a restart keeps of the claim that it replaces. It has no owner references, because an owner that is
// gone would make the garbage collector delete the new claim.
type savedClaim struct {
	Labels      map[string]string `json:"labels,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`
	// Without its ManagedFields, the next server-side apply that changes the claim fails with a conflict.
	ManagedFields []metav1.ManagedFieldsEntry `json:"managedFields,omitempty"`
	// Spec includes the data source. It is immutable, so the next apply would fail without it.
	Spec corev1.PersistentVolumeClaimSpec `json:"spec"`
}

func saveClaim(claim *corev1.PersistentVolumeClaim) *savedClaim {
	claim = claim.DeepCopy()
	// These describe how the old claim got its volume. With the first one, the new claim would be Lost.
	for _, key := range []string{
		storagehelpers.AnnBindCompleted, wellknown.AnnStorageProvisioner, wellknown.AnnBetaStorageProvisioner,
		wellknown.AnnProvisioningInProgress, wellknown.AnnSelectedNode, wellknown.AnnAlphaSelectedNode,
	} {
		delete(claim.Annotations, key)
	}
	return &savedClaim{Labels: claim.Labels, Annotations: claim.Annotations, ManagedFields: claim.ManagedFields, Spec: claim.Spec}
}

// claimFor returns the new claim. It names the volume, so that nothing is provisioned or cloned again.
func (c *savedClaim) claimFor(p plan) *corev1.PersistentVolumeClaim {
	claim := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: p.target.Namespace, Name: p.target.Name, Labels: c.Labels, Annotations: c.Annotations},
		Spec:       c.Spec,
	}
	claim.Spec.VolumeName = p.pv.Name
	return claim
}

// record returns what the receipt has once the restart of the plan has begun.
func (r *rescue) record(p plan) *restartRecord {
	if record := p.begun(); record != nil {
		return record
	}
	record := &restartRecord{VolumeUID: p.pv.UID, ClaimUID: p.existing.UID}
	if p.interim != nil {
		record.Interim = p.interim.pv.Name
	}
	if !r.recreatedBySet(p) {
		record.Claim = saveClaim(p.existing)
	}
	return record
}
