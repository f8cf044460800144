package protector

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// changeFinalizer adds, removes or keeps the sidecar's finalizer on a PersistentVolume (PV), and
// writes the missing annotations and the change of the shield, which may be nil, in the same request. It
// returns the result for the workqueue, and the error of the request, which the caller needn't report.
func (p *Protector) changeFinalizer(
	ctx context.Context, pv *corev1.PersistentVolume, change volume.FinalizerChange, missing annotations, ofShield shield.Change,
) (loop.Result, error) {
	logger := klog.LoggerWithValues(klog.FromContext(ctx), "change", change.String(), "changesShield", ofShield != nil)
	patch := cluster.FinalizerPatch{
		PV:              pv.Name,
		UID:             pv.UID,
		ResourceVersion: pv.ResourceVersion,
		DeleteDelay:     missing.delay,
		Directory:       missing.directory,
		Shield:          ofShield,
	}
	if change != volume.KeepFinalizer {
		patch.Finalizer = wellknown.FinalizerPV
		patch.Remove = change == volume.RemoveFinalizer
	}
	client := p.background
	if missing != (annotations{}) || shield.IsNeeded(pv) {
		// A restart can lose annotations that aren't written yet, and a rollback can erase a volume
		// without a shield. So these are sent with the faster client.
		client = p.client
	}

	// isErased is read first, because the deleter forgets a PV as soon as the write has removed it.
	isErased := p.isErased(pv.UID)
	err := p.pvFinalizers.Write(ctx, client, patch)
	unblocksDeletion := change == volume.RemoveFinalizer && pv.DeletionTimestamp != nil
	switch {
	case errors.Is(err, cluster.ErrGone):
		return loop.Done(), err
	case errors.Is(err, cluster.ErrNotGranted):
		wasReported := p.states.get(pv.UID).denialReported
		p.states.update(pv.UID, pv.Name, func(s *state) {
			s.finalizerDenied = true
			s.denialReported = wasReported || unblocksDeletion
		})
		if unblocksDeletion && !wasReported {
			logger.Error(err, "Cannot remove the finalizer of a PersistentVolume that is being deleted")
			p.events.Record(pv, provisioning.EventFinalizerNotRemoved(err))
		}
		return loop.Wait(), err // RetryDenied queues the PV.
	case apierrors.IsConflict(err):
		logger.V(4).Info("The PersistentVolume has changed, trying again", "err", err)
		return loop.Requeue(), err
	case err != nil:
		logger.Error(err, "Cannot change the finalizer, trying again")
		if unblocksDeletion && apierr.Answered(err) { // Nothing else would tell why the PV stays Terminating.
			p.events.Record(pv, provisioning.EventFinalizerNotRemoved(err))
		}
		return loop.Requeue(), err
	}

	if p.states.get(pv.UID).finalizerDenied {
		p.states.update(pv.UID, pv.Name, func(s *state) { s.finalizerDenied = false })
	}
	logger.V(2).Info("Changed the finalizer")
	if unblocksDeletion && pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete && !isErased {
		// The PV goes away although its volume still exists and was meant to be deleted.
		p.reportUnbound(ctx, pv)
	}
	return loop.Done(), nil
}

// checkRecordCleared returns false if pv must keep its finalizer because a Lease may still record its
// CreateVolume call. A PV that was changed to Retain must outlive that record, because a later process
// would recreate the PV from it with the policy Delete. If pv stays Terminating, an event says why.
func (p *Protector) checkRecordCleared(logger klog.Logger, pv *corev1.PersistentVolume) bool {
	if pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete {
		return true
	}
	err := p.provisioner.ClearForRetention(pv)
	if err == nil {
		return true
	}

	logger.V(2).Info("The finalizer stays for now", "err", err)
	const usualWait = 5 * time.Second
	if pv.DeletionTimestamp != nil && time.Since(pv.DeletionTimestamp.Time) > usualWait {
		p.events.Record(pv, provisioning.EventFinalizerNotRemoved(err))
	}
	return false
}

// reportUnbound tells the administrator to look for the volume of an unbound PV that was deleted,
// unless a Bound PV has the same data.
func (p *Protector) reportUnbound(ctx context.Context, pv *corev1.PersistentVolume) {
	v := p.reader.VolumeOf(pv)
	if holder, found := deleteguard.BoundHolder(v, p.reader.Sharing(v)); found {
		klog.FromContext(ctx).Info("Removed the PersistentVolume without its volume",
			"reason", "PersistentVolume "+holder.Name+" has its data")
		return
	}

	event := provisioning.EventUnboundPVDeleted(v.Handle)
	if v.Directory.Known {
		event.Message += fmt.Sprintf(" or its directory, %q", v.Directory)
	}
	event.Message += deleteguard.ReuseWarning(v)
	p.provisioner.ReportPV(ctx, pv, deleteguard.ReasonForKept(v), event)
}
