package provisioning

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/secret"
)

// SecretsChanged returns why the provisioner secret of a recovered plan must not be used, empty if it may. The StorageClass
// of that name must still name it. Otherwise a user with permission to write Leases could select the secret that the driver
// gets. class and claim are the current versions of the objects in the plan; nil if they do not exist.
func (s Settings) SecretsChanged(plan *Plan, class *storagev1.StorageClass, claim *corev1.PersistentVolumeClaim, translator Translator) string {
	switch {
	case plan.Secrets.Provisioner == nil:
		return ""
	case class == nil:
		return fmt.Sprintf("StorageClass %q, which names its secrets, does not exist", plan.Class.Name)
	}
	translated, err := s.TranslateClass(class, translator)
	if err != nil {
		return fmt.Sprintf("StorageClass %q cannot be translated: %v", plan.Class.Name, err)
	}
	names := secret.Names{PVName: plan.VolumeName(), ClaimName: plan.Claim.Name, ClaimNamespace: plan.Claim.Namespace}
	if claim != nil {
		names.ClaimAnnotations = claim.Annotations
	}
	ref, err := secret.Resolve(secret.Provisioner, translated.Parameters, names)
	switch {
	case err != nil:
		return fmt.Sprintf("the secrets of StorageClass %q cannot be resolved: %v", plan.Class.Name, err)
	case ref == nil || *ref != *plan.Secrets.Provisioner:
		return fmt.Sprintf("StorageClass %q names other secrets than those that the operation was begun with", plan.Class.Name)
	}
	return ""
}
