package shared

import (
	"context"

	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/pvpatch"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
)

// PatchPV applies the patch to the PersistentVolume with that name. The error is a Conflict if that has changed since
// it was read.
func PatchPV(ctx context.Context, client kubernetes.Interface, name string, patch rebind.Patch) error {
	_, err := pvpatch.Apply(ctx, client, name, patch)
	return err
}
