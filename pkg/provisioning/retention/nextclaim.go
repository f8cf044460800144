package retention

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
)

// NextClaim imagines that a bound PVC is deleted, and then created again from the same manifest
// while its volume pv is still kept. It returns the facts from which rebind.Decide tells whether the
// new PVC would get that volume back.
func NextClaim(
	sidecar provisioning.Settings,
	bound *corev1.PersistentVolumeClaim,
	pv *corev1.PersistentVolume,
	class *storagev1.StorageClass,
) rebind.BindingFacts {
	recreated := bound.DeepCopy()
	recreated.UID = "next"
	recreated.DeletionTimestamp = nil
	recreated.Status = corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimPending}
	metav1.SetMetaDataAnnotation(&recreated.ObjectMeta, wellknown.AnnStorageProvisioner, sidecar.Driver)
	// If Kubernetes has filled in the volume's name, the manifest doesn't have it.
	if metav1.HasAnnotation(bound.ObjectMeta, storagehelpers.AnnBoundByController) {
		recreated.Spec.VolumeName = ""
	}

	// The length is arbitrary. It only matters that the delete delay hasn't ended yet.
	runningDelay := provisioning.DeletionDelay{
		Duration: time.Hour,
		Until:    recreated.CreationTimestamp.Add(time.Hour),
	}
	return rebind.BindingFacts{
		Settings: sidecar,
		Claim:    recreated,
		Class:    class,
		Volumes:  []rebind.PVWithDelay{{PV: delay.AsReleased(pv), Delay: runningDelay}},
	}
}
