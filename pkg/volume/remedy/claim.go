package remedy

import (
	"encoding/json"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
)

// RequestNewVolume makes a PVC give up its earlier volumes. A late paste changes nothing for a PVC
// that is Bound. A later PVC of the name that is still Pending gets a new volume, as the message says.
func RequestNewVolume(claim *corev1.PersistentVolumeClaim) hint.Line {
	return hint.Spell("kubectl annotate --overwrite -n %s pvc %s "+optOut, claim.Namespace, claim.Name)
}

// RemoveRestoreLabel removes the label by which a PVC shows that files may be restored into it. A
// late paste changes nothing for a PVC that is Bound.
func RemoveRestoreLabel(claim *corev1.PersistentVolumeClaim, label string) hint.Line {
	return hint.Spell("kubectl label -n %s pvc %s", claim.Namespace, claim.Name).AddValue(" ", label+"-")
}

// RetryProvisioning ends the backoff of a failed PVC. A late paste only leaves an annotation.
func RetryProvisioning(claim *corev1.PersistentVolumeClaim) hint.Line {
	return hint.Spell("kubectl annotate pvc %s -n %s "+retryNow, claim.Name, claim.Namespace)
}

// CreateClaim returns the two commands that create the namespace of a PVC, unless it exists, and
// the PVC. A late paste fails while the name is taken. Otherwise the PVC stays Pending, because it
// names a volume that is gone or belongs to another PVC.
func CreateClaim(claim *corev1.PersistentVolumeClaim) []hint.Line {
	withoutStatus := struct {
		metav1.TypeMeta
		Metadata metav1.ObjectMeta                `json:"metadata"`
		Spec     corev1.PersistentVolumeClaimSpec `json:"spec"`
	}{claim.TypeMeta, claim.ObjectMeta, claim.Spec}
	manifest, _ := json.Marshal(withoutStatus) // API types can always be marshaled.

	return []hint.Line{
		hint.Spell("kubectl get namespace %[1]s || kubectl create namespace %[1]s", claim.Namespace),
		hint.Spell("echo").AddValue(" ", string(manifest)).Add(" | kubectl create -f -"),
	}
}
