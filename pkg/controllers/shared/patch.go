package shared

import (
	"context"

	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/pvpatch"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
)

// PatchPV applies the patch to the named PersistentVolume. It returns a Conflict error if the
// PersistentVolume has changed since the version that the patch was built from.
func PatchPV(ctx context.Context, client kubernetes.Interface, name string, patch rebind.Patch) error {
	_, err := pvpatch.Apply(ctx, client, name, patch)
	return err
}
