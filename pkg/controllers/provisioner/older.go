package provisioner

import (
	"context"
	"fmt"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// To clean up after a deleted claim, the sidecar repeats its request and deletes the result. Some
// drivers respond with a path or a disk that existed before. This file keeps such a volume.

// cleanupMustKeep reports whether the volume must be kept even if its claim doesn't need it. The
// result of a first call is deleted, as external-provisioner would delete it at the same moment.
func cleanupMustKeep(op provisioning.Operation, handle string) bool {
	wasRepeated := op.Progress.Open // A recovered operation is open too.
	return wasRepeated && provisioning.MayBeOlder(op.Plan.Request, handle)
}

// keepOlder returns the input that ends the operation with a report, and without a PersistentVolume.
func keepOlder(handle string) provisioning.Input {
	return provisioning.Abandoned{
		Reason: provisioning.ReportShared,
		Cause: fmt.Sprintf("the PVC no longer needs it, but volume %q is kept, "+
			"because it is named after a parameter or the PVC and may have existed before the request", handle),
	}
}

// keepOlderUnlessSaved is keepOlder for an orphaned operation that is about to save its
// PersistentVolume. An earlier attempt or another process may have saved it already, and then its
// reclaim policy applies.
func (c *Controller) keepOlderUnlessSaved(ctx context.Context, s provisioning.Unsaved) provisioning.Input {
	const orphaned = true
	live, err := c.reader.PV(ctx, s.PV.Name)
	switch {
	case err != nil:
		return provisioning.PVRefused{Err: err, Orphaned: orphaned}
	case c.instance.Owns(live) && c.reader.HandleOf(live) == c.reader.HandleOf(s.PV):
		return c.instance.CompareExisting(s.PV, live, orphaned)
	}
	return keepOlder(s.Handle)
}
