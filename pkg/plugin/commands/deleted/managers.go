package deleted

import (
	"encoding/json"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// When undelete replaces a claim or a PV, it gives the new object the managedFields of the old one.
// Otherwise, the next server-side apply of the object's manifest could conflict.

// fieldManager is the manager with which undelete creates a replacement. As long as an object has
// this manager, its old managedFields have not been restored.
const fieldManager = "csi-provisioner-undelete"

// lacksManagers reports whether undelete has created the object, and has yet to give it the old
// managedFields.
func lacksManagers(object metav1.Object, old []metav1.ManagedFieldsEntry) bool {
	// If an earlier run left fieldManager on the old object, it would still be there after the
	// patch, so the patch could never be seen to have worked.
	canRestore := len(old) > 0 && !hasUndeleteManager(old)
	return canRestore && hasUndeleteManager(object.GetManagedFields())
}

func hasUndeleteManager(entries []metav1.ManagedFieldsEntry) bool {
	return slices.ContainsFunc(entries, func(e metav1.ManagedFieldsEntry) bool { return e.Manager == fieldManager })
}

// managersPatch returns the patch that restores the old managedFields on this version of the
// object. It takes a separate write, because a create can't set them.
func managersPatch(object metav1.Object, old []metav1.ManagedFieldsEntry) []byte {
	meta := metav1.ObjectMeta{ResourceVersion: object.GetResourceVersion(), ManagedFields: old}
	// This can't fail, because the entries came from the API server.
	patch, _ := json.Marshal(metav1.PartialObjectMetadata{ObjectMeta: meta})
	return patch
}
