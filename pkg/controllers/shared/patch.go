package shared

import (
	"context"
	"encoding/json"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
)

// PatchPV applies the patch to the PersistentVolume with that name. The error is a Conflict if that has changed since
// it was read.
func PatchPV(ctx context.Context, client kubernetes.Interface, name string, patch rebind.Patch) error {
	body, err := json.Marshal(patch)
	if err == nil {
		_, err = client.CoreV1().PersistentVolumes().Patch(ctx, name, types.MergePatchType, body, metav1.PatchOptions{})
	}
	if err != nil {
		return fmt.Errorf("patch PersistentVolume %s: %w", name, err)
	}
	return nil
}
