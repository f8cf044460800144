package deleter

import (
	"context"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
)

// markDeletion says in the judged version of a PersistentVolume that its volume is about to be deleted, so that no
// process gives it to a claim from now on. The error is errOtherVersion if one may have done so already.
func (c *Controller) markDeletion(ctx context.Context, judged *liveObjects) error {
	ctx, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	err := shared.PatchPV(ctx, c.client, judged.pv.Name, rebind.MarkPatch(judged.pv))
	// Rebinding needs the right that is missing, so no claim gets the volume either. An admission policy may refuse only
	// the mark, which is harmless as long as the class does not rebind.
	goesUnmarked := apierrors.IsForbidden(err) || (apierr.Refused(err) && !rebind.Enabled(judged.class))
	switch {
	case err == nil:
		return nil
	case apierrors.IsConflict(err):
		return errOtherVersion
	case apierrors.IsNotFound(err), ctx.Err() != nil:
		return errChanged
	case goesUnmarked:
		klog.FromContext(ctx).V(2).Info("Deleting the volume without marking its PersistentVolume", "reason", err.Error())
		return nil
	default:
		return fmt.Errorf("record that the deletion begins: %w", err)
	}
}
