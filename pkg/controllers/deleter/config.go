package deleter

import (
	"context"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
)

// Config configures the Controller that deletes the volumes of released PersistentVolumes. All fields
// but Pod are required.
type Config struct {
	*shared.Parts
	Informers Informers
	Driver    VolumeDriver
	Creations Creations
	// Workers is the number of PVs that are processed at once (--delete-threads). Zero disables deletion.
	Workers int
	// Pod is the sidecar's own pod. It gets a Warning while too many volumes wait for a delete delay.
	Pod *corev1.ObjectReference
}

// VolumeDriver deletes volumes through the CSI driver. Each call has its own deadline, and returns the
// driver's error unchanged.
type VolumeDriver interface {
	DeleteVolume(ctx context.Context, req *csi.DeleteVolumeRequest) error
}

// Informers register event handlers, and tell whether the caches are recent. They are implemented by
// cluster.Informers, which documents the methods.
type Informers interface {
	OnPV(cluster.Handler[*corev1.PersistentVolume]) (synced func() bool, err error)
	OnClass(cluster.Handler[*storagev1.StorageClass]) (synced func() bool, err error)
	OnAttachment(cluster.Handler[*storagev1.VolumeAttachment]) (synced func() bool, err error)
	OnClaimChange(cluster.Handler[*corev1.PersistentVolumeClaim]) (synced func() bool, err error)

	RecentAsOf() time.Time
	AwaitRecent(ctx context.Context, since time.Time) error
}
