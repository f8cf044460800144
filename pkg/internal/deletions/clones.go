package deletions

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
)

// CloneOperations is what the controller that creates volumes tells the deleter about the volumes that are being copied.
// The deleter finds it by a type assertion, so the interface is here, where both can be checked against it.
type CloneOperations interface {
	// AwaitRecords returns when the operations of earlier processes are read, when that is given up, or when ctx ends.
	AwaitRecords(ctx context.Context)
	// Clones returns the operations that copy the volume of a claim. released is when that volume was released.
	Clones(source *corev1.ObjectReference, released time.Time) []guard.Clone
}
