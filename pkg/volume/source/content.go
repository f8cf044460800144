package source

import (
	"errors"
	"fmt"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
)

// Content is the part of a CreateVolume request that depends on the claim's data source.
type Content struct {
	VolumeContentSource *csi.VolumeContentSource
	// MinBytes is the required size of the volume. It is the request of the claim, or the size of
	// the source if that is larger and --grow-to-source-size is set.
	MinBytes int64
}

// withSource wraps err with the kind, namespace and name of the data source.
func withSource(ref Reference, err error) error {
	// The message begins as in external-provisioner, because troubleshooting guides and alerts look
	// for that text. It ends with "(kind namespace/name)".
	return fmt.Errorf(hint.SourceError+" Type %s by Name %s: %w (%[1]s %[4]s/%[2]s)",
		ref.KindName, ref.Name, err, ref.Namespace)
}

// RequestBytes returns the storage request of the claim in bytes, and whether there is one.
func RequestBytes(claim *corev1.PersistentVolumeClaim) (int64, bool) {
	size, ok := claim.Spec.Resources.Requests[corev1.ResourceStorage]
	return size.Value(), ok
}

// modeOf returns the volume mode, which defaults to Filesystem.
func modeOf(mode *corev1.PersistentVolumeMode) corev1.PersistentVolumeMode {
	return ptr.Deref(mode, corev1.PersistentVolumeFilesystem)
}

// readError returns why an object is missing. A nil err means that it does not exist.
func readError(err error) error {
	if err == nil {
		return errors.New(hint.SourceNotFound)
	}
	return err
}
