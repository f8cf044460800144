// Package undo prints the commands with which an administrator undoes the deletion of a claim. Events and the command
// explain both give them.
package undo

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
)

// Reserve returns the command that ends the deletion of a volume, and keeps it for the next claim of its old name.
func Reserve(kubectl, pvName string) string {
	return patchClaimRef(kubectl, pvName, `"uid":null`)
}

// Bind returns the command that binds a released PersistentVolume to a claim that asks for it by name. It sets the
// UID: Kubernetes takes a claim from saved YAML for one that was bound before, and leaves it Lost without that.
func Bind(kubectl, pvName string, claim *corev1.PersistentVolumeClaim) string {
	return patchClaimRef(kubectl, pvName, fmt.Sprintf(`"namespace":%q,"name":%q,"uid":%q`, claim.Namespace, claim.Name, claim.UID))
}

func patchClaimRef(kubectl, pvName, fields string) string {
	return fmt.Sprintf(`%s patch pv %s --type=merge -p '{"spec":{"claimRef":{%s,"resourceVersion":null}}}'`, kubectl, pvName, fields)
}
