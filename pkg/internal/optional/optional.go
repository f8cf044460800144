// Package optional has interfaces that are found by a type assertion, because a released interface cannot gain methods.
// Such an assertion fails in silence. They are here so that package app, which connects the parts, can check at compile
// time that ours implement them. An interface whose package may import the implementation is checked there instead.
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

// Rebinder is a deleter.Creations that gives claims the volumes of earlier ones.
type Rebinder interface {
	Circumstances(claim types.UID) rebind.Circumstances
}

// Contender is a provisioner.Ownership that orders the nodes for a claim.
type Contender interface {
	// Taken is called for each claim that another node has.
	Taken(claim *corev1.PersistentVolumeClaim)
	// GaveBack is called before this node gives a claim back.
	GaveBack(claim types.UID)
	// Contends reports whether another node takes a claim of the class that this one gives back.
	Contends(class *storagev1.StorageClass) bool
}

// AllNodes is a lookup.Topologies that knows all nodes.
type AllNodes interface {
	// Unreachable reports whether it is certain that no node can reach a volume with these topologies.
	Unreachable(accessible []*csi.Topology) bool
}

// NodeLabels is a lookup.Topologies that knows the labels of nodes.
type NodeLabels interface {
	// Reaches reports whether the node satisfies the affinity of a volume.
	Reaches(ctx context.Context, node string, affinity *corev1.VolumeNodeAffinity) (bool, error)
}

// CloneOperations is a deleter.Creations that knows which volumes are being copied.
type CloneOperations interface {
	// AwaitRecords returns when the operations of earlier processes are read, when that is given up, or when ctx ends.
	AwaitRecords(ctx context.Context)
	// Clones returns the operations that copy the volume of a claim. released is when that volume was released.
	Clones(source *corev1.ObjectReference, released time.Time) []guard.Clone
}

// Reconnector is a VolumeDriver of the provisioner or the deleter that reports when its connection comes back.
type Reconnector interface {
	OnReconnect(f func())
}
