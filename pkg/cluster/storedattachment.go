package cluster

import (
	"unique"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"
)

// shortAttachment is the compact form in which the cache stores a VolumeAttachment. The sidecar
// watches them so that it doesn't delete a volume that is still attached to a node.
type shortAttachment struct {
	name            string
	uid             string
	resourceVersion string
	// volume is the name of the PersistentVolume. It is empty for an inline volume.
	volume   string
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
		name:            a.Name,
		uid:             string(a.UID),
		resourceVersion: a.ResourceVersion,
		deletion:        a.DeletionTimestamp,
		volume:          ptr.Deref(a.Spec.Source.PersistentVolumeName, ""),
		attacher:        unique.Make(a.Spec.Attacher),
		node:            unique.Make(a.Spec.NodeName),
	}, nil
}

// GetObjectMeta implements metav1.ObjectMetaAccessor, which the informer needs.
func (s *shortAttachment) GetObjectMeta() metav1.Object {
	return &metav1.ObjectMeta{Name: s.name, UID: types.UID(s.uid), ResourceVersion: s.resourceVersion}
}

// asAttachment converts an entry of the cache to a VolumeAttachment. It returns nil for anything else.
func asAttachment(obj any) *storagev1.VolumeAttachment {
	s, ok := obj.(*shortAttachment)
	if !ok {
		return nil
	}
	attachment := &storagev1.VolumeAttachment{
		Name:              s.name,
		UID:               types.UID(s.uid),
		ResourceVersion:   s.resourceVersion,
		DeletionTimestamp: s.deletion,
		Spec:              storagev1.VolumeAttachmentSpec{Attacher: s.attacher.Value(), NodeName: s.node.Value()},
	}
	if s.volume != "" {
		attachment.Spec.Source.PersistentVolumeName = new(s.volume)
	}
	return attachment
}
