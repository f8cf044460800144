// Package optional has interfaces that callers find with a type assertion, because a released
// interface can't gain methods. A type assertion fails silently. The interfaces are therefore
// declared here, so that package app, which connects the parts, can check at compile time that our
// types implement them. If the package that uses an interface may import the implementation, that
// package does the check instead.
package optional

import (
	"context"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
)

// Rebinder extends deleter.Creations, the deleter's view of the provisioner, for rebinding. That
// feature gives a recreated claim the volume of an earlier claim with the same name.
type Rebinder interface {
	// Circumstances returns what the provisioner knows about a pending claim that may get an earlier
	// claim's volume.
	Circumstances(claim types.UID) rebind.Circumstances
}

// Contender extends provisioner.Ownership for --node-deployment with immediate binding, where the
// sidecars of all nodes compete to select their own node for a claim.
type Contender interface {
	// NoteTaken is called for each claim for which another node has been selected.
	NoteTaken(claim *corev1.PersistentVolumeClaim)
	// NoteGivenBack is called before this node deselects itself, because it can't create the claim's volume.
	NoteGivenBack(claim types.UID)
	// Contends reports whether the sidecars, not the scheduler, select the node for a class's claims.
	Contends(class *storagev1.StorageClass) bool
}

// AllNodes extends lookup.Topologies for an implementation that knows the topology of all nodes.
type AllNodes interface {
	// Unreachable reports whether it is certain that no node can reach a volume with these topologies.
	Unreachable(accessible []*csi.Topology) bool
}

// NodeLabels extends lookup.Topologies for an implementation that knows the labels of nodes.
type NodeLabels interface {
	// Reaches reports whether the node satisfies the affinity of a volume.
	Reaches(ctx context.Context, node string, affinity *corev1.VolumeNodeAffinity) (bool, error)
}

// CloneOperations extends deleter.Creations, so that a volume isn't deleted while it is being cloned.
type CloneOperations interface {
	// AwaitRecords blocks until the provisioner has read the Leases in which earlier processes
	// recorded their CreateVolume calls. It also returns if the provisioner stops trying to read
	// them, or ctx ends.
	AwaitRecords(ctx context.Context)
	// Clones returns the unfinished clones of a claim's volume. released is when that volume was released.
	Clones(source *corev1.ObjectReference, released time.Time) []guard.Clone
}

// Reconnector extends the VolumeDriver of the provisioner or the deleter.
type Reconnector interface {
	// OnReconnect registers f to be called whenever the connection to the CSI driver is restored.
	OnReconnect(f func())
}
