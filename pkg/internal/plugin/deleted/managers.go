package deleted

import (
	"encoding/json"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// fieldManager creates a claim or PersistentVolume that replaces another. As long as the object
// has this manager, the old ones have yet to be restored, and a server-side apply can conflict.
const fieldManager = "csi-provisioner-undelete"

// lacksManagers reports whether this command has created the object, and has yet to give it the
// old field managers.
func lacksManagers(object metav1.Object, old []metav1.ManagedFieldsEntry) bool {
	isOurs := func(entry metav1.ManagedFieldsEntry) bool { return entry.Manager == fieldManager }
	// If an earlier run left this manager on the old object, the patch could never be seen to have worked.
	canRestore := len(old) > 0 && !slices.ContainsFunc(old, isOurs)
	return canRestore && slices.ContainsFunc(object.GetManagedFields(), isOurs)
}

// managersPatch returns the write that restores the field managers on this version of the object.
// A create cannot set them.
func managersPatch(object metav1.Object, old []metav1.ManagedFieldsEntry) []byte {
	meta := metav1.ObjectMeta{ResourceVersion: object.GetResourceVersion(), ManagedFields: old}
	patch, _ := json.Marshal(metav1.PartialObjectMetadata{ObjectMeta: meta}) // The entries came from the API server.
	return patch
}
