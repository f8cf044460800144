package deleter

import (
	"context"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
)

// Config describes a Controller. All fields but Pod are required.
type Config struct {
	*shared.Parts
	Informers Informers
	Driver    VolumeDriver
	Creations Creations
	// Workers is the number of PersistentVolumes that are processed concurrently (--delete-threads). Zero disables
	// deletion.
	Workers int
	// Pod, optional, is that of this process. It gets a warning while too many volumes wait for their delete delay.
	Pod *corev1.ObjectReference
}

// VolumeDriver deletes volumes. A call has its own deadline and returns the driver's error unchanged.
type VolumeDriver interface {
	DeleteVolume(ctx context.Context, req *csi.DeleteVolumeRequest) error
}

// Informers register event handlers. A handler is also called for each object that exists when it is registered.
type Informers interface {
	OnPV(cluster.Handler[*corev1.PersistentVolume]) (synced func() bool, err error)
	OnClass(cluster.Handler[*storagev1.StorageClass]) (synced func() bool, err error)
	OnAttachment(cluster.Handler[*storagev1.VolumeAttachment]) (synced func() bool, err error)
}

// claimEvents are Informers that also watch claims, as cluster.Informers do.
type claimEvents interface {
	OnClaimChange(cluster.Handler[*corev1.PersistentVolumeClaim]) (synced func() bool, err error)
}

// It is found by a type assertion, which would fail in silence.
var _ claimEvents = (*cluster.Informers)(nil)
