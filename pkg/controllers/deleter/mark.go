package deleter

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
)

// markDeletion says in the judged version of a PersistentVolume that its volume is about to be deleted, so that no
// process gives it to a claim from now on. The error is errOtherVersion if one may have done so already.
func (c *Controller) markDeletion(ctx context.Context, judged *corev1.PersistentVolume) error {
	ctx, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	switch err := shared.PatchPV(ctx, c.client, judged.Name, rebind.MarkPatch(judged)); {
	case err == nil:
		return nil
	case apierrors.IsForbidden(err): // Rebinding needs the same right, so no claim gets the volume either.
		klog.FromContext(ctx).V(2).Info("Deleting the volume without marking its PersistentVolume", "reason", err.Error())
		return nil
	case apierrors.IsConflict(err):
		return errOtherVersion
	case apierrors.IsNotFound(err), ctx.Err() != nil:
		return errChanged
	default:
		return fmt.Errorf("record that the deletion begins: %w", err)
	}
}
