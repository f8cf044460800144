package cluster

import (
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// attachment is the transform of the VolumeAttachment cache.
func (t *trimmer) attachment(obj any) (any, error) {
	attachment, ok := obj.(*storagev1.VolumeAttachment)
	if !ok {
		return obj, nil
	}
	return &storagev1.VolumeAttachment{
		ObjectMeta: metav1.ObjectMeta{
			Name: attachment.Name, UID: attachment.UID, ResourceVersion: attachment.ResourceVersion,
			DeletionTimestamp: attachment.DeletionTimestamp,
		},
		Spec: storagev1.VolumeAttachmentSpec{
			Attacher: t.shared(attachment.Spec.Attacher), NodeName: t.shared(attachment.Spec.NodeName),
			Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: attachment.Spec.Source.PersistentVolumeName},
		},
	}, nil
}
