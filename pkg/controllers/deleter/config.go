package deleter

import (
	"context"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/deleter/internal/protector"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
)

// Config configures the Controller that deletes the volumes of released PersistentVolumes. All fields
// but Pod are required.
type Config struct {
	*shared.Parts
	Informers   Informers
	Driver      VolumeDriver
	Provisioner Provisioner
	// Workers is the number of PVs that are processed at once (--delete-threads). Zero disables deletion.
	Workers int
	// Pod is the sidecar's own pod. It gets a Warning while too many volumes wait for a delete delay.
	Pod *corev1.ObjectReference
}

// VolumeDriver deletes volumes through the CSI driver. Each call has its own deadline, and returns the
// driver's error unchanged.
type VolumeDriver interface {
	DeleteVolume(ctx context.Context, req *csi.DeleteVolumeRequest) error
	// OnReconnect registers f to be called whenever the connection to the driver is restored.
	OnReconnect(f func())
}

// Provisioner is what the deleter asks of the controller that creates volumes. An operation consists of
// all CreateVolume calls for one claim. The methods may be called concurrently.
type Provisioner interface {
	protector.Provisioner

	// AwaitRecords blocks until the provisioner has read the Leases in which earlier processes
	// recorded their operations. It also returns if the provisioner stops trying to read them, or ctx ends.
	AwaitRecords(ctx context.Context)
	// PVExists is called before a PersistentVolume (PV) is deleted. The caller has locked its volume.
	PVExists(ctx context.Context, pv *corev1.PersistentVolume)
	// ClearForDeletion reports whether no Lease records an operation of the claim with this volume
	// name. If it returns false, the callbacks of OnOperationChange run when that may have changed.
	ClearForDeletion(claim types.UID, volumeName string) bool
	OnOperationChange(changed func(claim types.UID))

	// UpcomingVolumes returns the volumes of other claims that are about to get a PV, and that may
	// have the data of v.
	UpcomingVolumes(v provisioning.BackingVolume, claim types.UID) []provisioning.BackingVolume
	// Clones returns the unfinished clones of a claim's volume. released is when that volume was released.
	Clones(source *corev1.ObjectReference, released time.Time) []deleteguard.Clone
	// Circumstances returns what the provisioner knows about a pending claim that may get the volume of
	// an earlier claim with the same name.
	Circumstances(claim types.UID) rebind.Circumstances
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
