package deleter

import (
	"cmp"
	"context"
	"maps"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// The driver may go on deleting after this process has ended. If a new PVC can get the same directory or
// handle, the deleter therefore stamps the PersistentVolume (PV) with the annotation deletion-sent before
// each call, and the next process makes such PVCs wait. Unlike the mark of mark.go, the stamp prevents
// no rescue, because the call may have failed.

// needsStamp reports whether a new PVC can get the directory or the handle of v.
func needsStamp(v provisioning.BackingVolume) bool {
	// The request is gone, so it is rebuilt from the class. It always gets the names of the PVC, which a
	// driver can also learn without --extra-create-metadata.
	parameters := map[string]string{}
	if v.Class != nil {
		maps.Copy(parameters, v.Class.Parameters)
		maps.DeleteFunc(parameters, func(key, _ string) bool { return strings.HasPrefix(key, wellknown.ReservedPrefix) })
	}
	parameters[wellknown.ParamClaimName] = v.Claim.Name
	parameters[wellknown.ParamClaimNamespace] = v.Claim.Namespace

	return v.Directory.Known && !deleteguard.HasOwnDirectory(v) ||
		directory.ReusesAccessPoint(parameters) ||
		provisioning.MayBeOlder(&csi.CreateVolumeRequest{Name: v.Name, Parameters: parameters}, v.Handle)
}

// stampDeletion stamps the version of the PV that the guards have judged. It returns an error only if
// the PV has changed or is gone, or during a shutdown. A PV that can't be stamped is deleted anyway.
func (c *Controller) stampDeletion(ctx context.Context, judged *corev1.PersistentVolume) error {
	if c.pvAccess.Denied("patch") {
		return nil
	}
	ctx, cancel := loop.UntilStop(ctx)
	defer cancel()

	// The cache may not show the stamp that is about to be replaced yet.
	c.inheritStamp(judged)
	stamp := c.deletions.Stamp(judged)
	_, err := shared.ApplyPatch(ctx, cmp.Or(c.reader.DeletionClient, c.client), judged.Name, rebind.StampPatch(judged, stamp))
	switch {
	case err == nil:
	case apierrors.IsConflict(err):
		return errOtherVersion
	case apierrors.IsNotFound(err), ctx.Err() != nil:
		return errChanged
	case !shared.LacksPermission(ctx, c.pvAccess, err):
		klog.FromContext(ctx).Info("Deleting the volume without recording the call on its PersistentVolume", "reason", err.Error())
	}
	return nil
}

// inheritStamp makes PVCs wait for the call that another process has stamped on pv, whatever has become
// of pv since.
func (c *Controller) inheritStamp(pv *corev1.PersistentVolume) {
	if sentAt := deletions.SentAt(pv); !sentAt.IsZero() && c.reader.MayShareData(pv) {
		c.deletions.Inherit(pv.UID, c.reader.VolumeOf(pv), sentAt)
	}
}

// endStampIfDeleted ends the wait for the call of a process that has run beside this one, as during a
// rolling update, if that process has removed the PV. It does so only after the driver's confirmation.
func (c *Controller) endStampIfDeleted(gone *corev1.PersistentVolume) {
	sentAt := deletions.SentAt(gone)
	isConcurrent := !sentAt.Before(c.startedAt.Truncate(time.Second))
	wasDue := volume.ShouldDelete(gone) || deleteguard.HasGivenUp(gone)
	if isConcurrent && wasDue && c.states.get(gone.UID).volume != volumeLeftToTwin {
		c.deletions.Confirmed(gone.UID, sentAt)
	}
}

// isOnlyStamped reports whether a new stamp is all that has changed. Each attempt causes such an event,
// which must not cut its backoff short.
func isOnlyStamped(oldPV, newPV *corev1.PersistentVolume) bool {
	if oldPV == nil || deletions.SentAt(oldPV).Equal(deletions.SentAt(newPV)) {
		return false
	}
	withoutStamp := func(pv corev1.PersistentVolume) *corev1.PersistentVolume {
		pv.ResourceVersion = ""
		pv.Annotations = maps.Clone(pv.Annotations)
		delete(pv.Annotations, wellknown.AnnDeletionSent)
		return &pv
	}
	return equality.Semantic.DeepEqual(withoutStamp(*oldPV), withoutStamp(*newPV))
}
