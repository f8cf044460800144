package cluster

import (
	"unique"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

// shortAttachment is the compact form in which the cache stores a VolumeAttachment. The sidecar
// watches them so that it doesn't delete a volume that is still attached to a node.
type shortAttachment struct {
	// The name of the PersistentVolume in compact is empty for an inline volume.
	compact
	attacher unique.Handle[string]
	node     unique.Handle[string]
	deletion *metav1.Time
}

// trimAttachment is the transform of the VolumeAttachment cache.
func trimAttachment(obj any) (any, error) {
	a, ok := obj.(*storagev1.VolumeAttachment)
	if !ok {
		return obj, nil
	}
	return &shortAttachment{
		compact:  newCompact(a, ptr.Deref(a.Spec.Source.PersistentVolumeName, "")),
		deletion: a.DeletionTimestamp,
		attacher: unique.Make(a.Spec.Attacher),
		node:     unique.Make(a.Spec.NodeName),
	}, nil
}

// asAttachment converts an entry of the cache to a VolumeAttachment. It returns nil for anything else.
func asAttachment(obj any) *storagev1.VolumeAttachment {
	s, ok := obj.(*shortAttachment)
	if !ok {
		return nil
	}
	attachment := &storagev1.VolumeAttachment{
		Name:              s.key(),
		UID:               s.uid(),
		ResourceVersion:   s.resourceVersion(),
		DeletionTimestamp: s.deletion,
		Spec:              storagev1.VolumeAttachmentSpec{Attacher: s.attacher.Value(), NodeName: s.node.Value()},
	}
	if name := s.pvName(); name != "" {
		attachment.Spec.Source.PersistentVolumeName = &name
	}
	return attachment
}
