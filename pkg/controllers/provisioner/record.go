package provisioner

import (
	"context"
	"errors"
	"maps"
	"sync"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// recordOperation records the new operation of the claim in a Lease, and waits for the write.
func (c *Controller) recordOperation(ctx context.Context, claim *corev1.PersistentVolumeClaim) provisioning.Input {
	op, _ := provisioning.OperationOf(c.states.get(claim.UID))
	before := c.informers.ClaimByUID(claim.UID) // the claim of the plan may be newer than the cache
	waiting, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	var count sync.Once
	result := c.operations.Record(waiting, recordOf(op), func(err error) {
		count.Do(func() { c.metrics.attemptFailed(claim, provisioning.ReasonNotRecorded) })
		c.step(ctx, claim, provisioning.RecordingDelayed{Err: err})
	})
	switch {
	case result.State != operations.Recorded && result.State != operations.Unprotected,
		!c.isStillWanted(before, op.Plan.Class):
		return provisioning.Withdrawn{}
	// Some drivers ship without the rights. The log says so once, and their claims get no warning each.
	case result.Err != nil && !errors.Is(result.Err, cluster.ErrNotGranted):
		c.events.Record(claim, provisioning.EventUnprotected(result.Err))
	}
	return provisioning.Recorded{Unprotected: result.State == operations.Unprotected}
}

// recordChanges brings the record of an open operation up to date before a call. It returns an input if the call must
// not be made.
func (c *Controller) recordChanges(ctx context.Context, op provisioning.Operation) provisioning.Input {
	waiting, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	switch state := c.operations.Rewrite(waiting, recordOf(op)).State; state {
	case operations.Recorded, operations.Unprotected:
		c.step(ctx, op.Plan.Claim, provisioning.Recorded{Unprotected: state == operations.Unprotected})
		return nil
	case operations.Waiting, operations.Recovered, operations.Lost, operations.Forgotten:
	}
	return provisioning.Withdrawn{}
}

func recordOf(op provisioning.Operation) operations.Operation {
	record := operations.Of(op.Plan)
	record.Progress = op.Progress
	return record
}

// isStillWanted reports whether these cached objects are still current, and the claim still needs a volume.
func (c *Controller) isStillWanted(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) bool {
	if claim == nil {
		return false
	}
	claimNow, classNow := c.informers.ClaimByUID(claim.UID), c.cache.Class(class.Name)
	return !provisioning.IsOrphaned(claimNow) && sameRequest(claim, claimNow) &&
		classNow != nil && classNow.UID == class.UID
}

// sameRequest reports whether two versions of a claim request the same volume. Either may be from the cache, which
// drops the annotation of kubectl apply.
func sameRequest(a, b *corev1.PersistentVolumeClaim) bool {
	annotations := func(claim *corev1.PersistentVolumeClaim) map[string]string {
		kept := maps.Clone(claim.Annotations)
		delete(kept, wellknown.AnnLastApplied)
		return kept
	}
	return a == b ||
		equality.Semantic.DeepEqual(a.Spec, b.Spec) && maps.Equal(a.Labels, b.Labels) &&
			maps.Equal(annotations(a), annotations(b))
}

// endForeignRecords ends the records that other processes have of the volume of a PersistentVolume.
func (c *Controller) endForeignRecords(pv *corev1.PersistentVolume) {
	if c.isOwnPV(pv) {
		c.operations.VolumeSaved(pv.Name)
	}
}

// isOwnPV reports whether pv, which may be nil, has a volume of this driver that is not on another node.
func (c *Controller) isOwnPV(pv *corev1.PersistentVolume) bool {
	return pv != nil && c.reader.HandleOf(pv) != "" && !c.reader.OnOtherNode(pv)
}
