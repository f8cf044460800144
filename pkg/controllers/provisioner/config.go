package provisioner

import (
	"context"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	snapclientset "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/history"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodelabel"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/rebinder"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/sources"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

// VolumeDriver creates and deletes volumes through the CSI driver. Each call has its own deadline
// and returns the driver's error unchanged.
type VolumeDriver interface {
	CreateVolume(ctx context.Context, req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error)
	DeleteVolume(ctx context.Context, req *csi.DeleteVolumeRequest) error
	// OnReconnect registers f to be called whenever the connection to the driver is restored.
	OnReconnect(f func())
}

// Informers read the caches and register event handlers. The returned objects belong to the caches
// and must not be changed. A new handler is also called for each object that already exists.
type Informers interface {
	sources.Claims
	rebinder.WaitingClaims

	// ClaimsBySource returns the claims whose data source has the key, as returned by source.Key.
	ClaimsBySource(key string) []*corev1.PersistentVolumeClaim
	// UnboundClaims returns the unbound claims of this driver, the oldest first.
	UnboundClaims() []*corev1.PersistentVolumeClaim

	OnClaim(cluster.Handler[*corev1.PersistentVolumeClaim]) (synced func() bool, err error)
	OnPV(cluster.Handler[*corev1.PersistentVolume]) (synced func() bool, err error)
	OnClass(cluster.Handler[*storagev1.StorageClass]) (synced func() bool, err error)
}

// Ownership decides which instance provisions a claim if each node runs one (--node-deployment).
type Ownership interface {
	// Own reports whether this instance provisions the claim. If it doesn't, next tells the workqueue
	// when to retry, and other reports whether the claim certainly belongs to another node.
	Own(
		ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
	) (own, other bool, next loop.Result)
	// Forget drops the state of a claim.
	Forget(claim types.UID)

	// Contends reports whether the sidecars, not the scheduler, select the node for a class's claims.
	Contends(class *storagev1.StorageClass) bool
	// NoteTaken is called for each claim for which another node has been selected.
	NoteTaken(claim *corev1.PersistentVolumeClaim)
	// NoteGivenBack is called before this node deselects itself, because it can't create the claim's
	// volume.
	NoteGivenBack(claim types.UID)
}

// Config describes a Controller. All fields are required unless they say otherwise.
type Config struct {
	*shared.Parts
	Informers Informers
	Driver    VolumeDriver
	// LeaseEvents records events on the Leases of operations, and on Pod.
	LeaseEvents record.EventRecorder
	// Pod is the sidecar's own pod, and is optional. It gets a copy of some of the events that ask
	// an administrator to look for a volume; see report.go.
	Pod *corev1.ObjectReference
	// Operations configures how CreateVolume operations are recorded in Leases. New sets its Listener.
	Operations *operations.Config
	// History tells whether the record of an earlier process is outdated.
	History *history.Inquirer
	// SnapshotPolls is a client with its own rate limit, for polling the snapshots that claims wait for.
	SnapshotPolls snapclientset.Interface
	// Ownership is nil unless the driver is deployed on each node.
	Ownership Ownership
	// Labeler is nil unless new PersistentVolumes get the labels of their node
	// (--node-deployment-pv-label-filter).
	Labeler *nodelabel.Labeler
	// MayCall returns an error while Driver rejects all calls, because the driver is not connected
	// or this process may have lost the leader lease.
	MayCall func() error
	// CreateTimeout returns the timeout of the CreateVolume call for the request (--timeout,
	// --create-timeout, --restore-timeout, --clone-timeout).
	CreateTimeout func(req *csi.CreateVolumeRequest) time.Duration
	// Workers is the number of claims that are processed concurrently (--create-threads). Zero
	// disables provisioning.
	Workers int
	// MaxPerSource is the maximum number of concurrent CreateVolume calls for one source snapshot
	// or claim (--max-creates-per-source). Zero means no limit.
	MaxPerSource int
}

// validate returns an error if required fields are missing.
func (c *Config) validate() error {
	return shared.CheckRequired(map[string]bool{
		"Parts":         c.Parts == nil,
		"Informers":     c.Informers == nil,
		"Driver":        c.Driver == nil,
		"LeaseEvents":   c.LeaseEvents == nil,
		"Operations":    c.Operations == nil,
		"History":       c.History == nil,
		"SnapshotPolls": c.SnapshotPolls == nil,
		"MayCall":       c.MayCall == nil,
		"CreateTimeout": c.CreateTimeout == nil,
	})
}
