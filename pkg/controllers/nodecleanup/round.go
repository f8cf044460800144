package nodecleanup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

// round is one periodic check of all candidates, which are the PVCs and PVs that wait for a node.
type round struct {
	*Controller
	now time.Time
	// nodes reads each node once for all candidates. A new reader checks again before each write.
	nodes *nodeReader
	// finalizers removes the finalizers of PVs. It remembers a missing permission, so each round has
	// its own and notices when the permission is granted.
	finalizers *cluster.PVFinalizers
	// writesLeft is how many more objects of the current kind this round may change.
	writesLeft int
}

// runRound cleans up the candidates whose nodes have been gone, or without the driver, for the grace
// period. Candidates whose nodes cannot be read are skipped.
func (c *Controller) runRound(stop, work context.Context) {
	defer c.histories.endRound()
	r := &round{Controller: c, now: time.Now(), nodes: c.newNodeReader()}
	r.finalizers = cluster.NewPVFinalizers(cluster.NewAccess(c.cfg.Client, cluster.PVResource(), metav1.NamespaceAll))
	var failures loop.Failures

	// The order is random, so that objects that cannot be written do not block the others.
	r.writesLeft = maxPerRound
	for _, claim := range copyValues(c, c.claims) {
		if stop.Err() == nil {
			failures.Add(loop.Guard(work, component, func() error { return r.cleanUpClaim(work, claim) }))
		}
	}

	r.writesLeft = maxPerRound
	for _, pv := range copyValues(c, c.pvs) {
		if stop.Err() == nil && c.isCandidate(pv) {
			failures.Add(loop.Guard(work, component, func() error { return r.cleanUpPV(work, pv) }))
		}
	}

	if err := failures.Err(); err != nil {
		advice := "none: the next round tries again"
		if apierrors.IsForbidden(err) {
			advice = "grant the service account the verbs get and list on nodes, and get on csinodes.storage.k8s.io"
		}
		klog.FromContext(work).Error(err, "Cannot read the nodes of some PVCs or volumes, which are not cleaned up",
			"advice", advice)
	}
}

// copyValues returns the values of one of the controller's maps, in random order.
func copyValues[T any](c *Controller, objects map[types.UID]T) []T {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Values(objects))
}

// confirmLoss reads the state of a candidate's node. It returns gone or driverless only if that state
// has lasted for the grace period, and a second read confirms it. In all other cases, including
// errors, it returns serving, which means that the candidate is left alone.
func (r *round) confirmLoss(
	key candidate, grace time.Duration, read func(*nodeReader) (nodeState, error),
) (nodeState, error) {
	nodeHistory := r.histories.visit(key, r.now)
	if nodeHistory == nil {
		return serving, nil
	}

	state, err := read(r.nodes)
	// record stores the result, and returns for how long the node has been lost.
	if nodeHistory.record(state, err, r.now, r.cfg.Interval) < grace || r.writesLeft == 0 {
		return serving, err
	}

	// The first read may date from the start of the round, and the node may have come back since.
	r.writesLeft--
	freshState, err := read(r.newNodeReader())
	if err != nil || freshState != state {
		nodeHistory.record(freshState, err, r.now, r.cfg.Interval)
		return serving, err
	}
	return state, nil
}

// cleanUpClaim removes a lost node from a claim. It returns errors of node reads, and logs all others.
func (r *round) cleanUpClaim(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	node := selectedNode(claim, r.names)
	state, err := r.confirmLoss(candidate{uid: claim.UID, node: node}, r.cfg.ClaimGrace,
		func(nodes *nodeReader) (nodeState, error) { return nodes.stateOf(ctx, node) })
	if err != nil || state == serving {
		return err
	}
	if err := r.removeSelectedNode(ctx, claim, node, state); err != nil {
		klog.FromContext(ctx).Error(err, "Cannot remove the selected node from the PVC, trying again",
			"PVC", klog.KObj(claim), "node", node)
	}
	return nil
}

// removeSelectedNode removes node from the claim, if it still waits for it, and records an event.
func (c *Controller) removeSelectedNode(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, node string, state nodeState,
) error {
	name := types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}
	changed := false
	_, err := cluster.UpdateClaim(ctx, c.cfg.Client, name, claim.UID, func(live *corev1.PersistentVolumeClaim) bool {
		if changed = selectedNode(live, c.names) == node; changed {
			delete(live.Annotations, wellknown.AnnSelectedNode)
		}
		return changed
	})
	isClaimGone := errors.Is(err, cluster.ErrGone)
	if err != nil && !isClaimGone {
		return err
	}

	c.onClaim(claim, nil) // Drop the outdated version. The watch will deliver the new one.
	if isClaimGone || !changed {
		return nil
	}

	klog.FromContext(ctx).V(2).Info("Removed the selected node from the PVC", "PVC", klog.KObj(claim), "node", node)
	reason := wellknown.EventNodeGone
	why := "is gone"
	if state == driverless {
		reason = wellknown.EventNodeWithoutDriver
		why = "does not run driver " + c.cfg.Driver
	}
	c.cfg.Recorder.Eventf(claim, corev1.EventTypeWarning, reason,
		"Node %q, selected for this PVC, %s: asking for another node", node, why)
	return nil
}

// cleanUpPV removes a PV whose nodes are all gone. It returns errors of node reads, and logs others.
func (r *round) cleanUpPV(ctx context.Context, released releasedPV) error {
	pv := released.pv
	ctx = shared.LogContext(ctx, pv, handleOf(pv))

	queries, err := queriesFor(pv, r.cfg.Driver)
	if err != nil {
		klog.FromContext(ctx).V(4).Info("Cannot find the nodes of the volume", "reason", err.Error())
		return nil
	}

	state, err := r.confirmLoss(candidate{uid: pv.UID}, r.cfg.VolumeGrace,
		func(nodes *nodeReader) (nodeState, error) { return nodes.anyOf(ctx, queries) })
	if err != nil || state == serving {
		return err
	}
	if err := r.removePV(ctx, pv, released.seen); err != nil {
		klog.FromContext(ctx).Error(err, "Cannot remove the PersistentVolume of nodes that are gone, trying again")
	}
	return nil
}

// removePV deletes a PersistentVolume without deleting its volume, and records an event.
func (r *round) removePV(ctx context.Context, pv *corev1.PersistentVolume, seen time.Time) error {
	volumes := r.cfg.Client.CoreV1().PersistentVolumes()
	live, err := volumes.Get(ctx, pv.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil
	case err != nil:
		return fmt.Errorf("read PersistentVolume: %w", err)
	case live.UID != pv.UID || !awaitsDeletionOnNode(live, r.names):
		return nil // The PV was replaced, or is no longer to be deleted.
	}
	if allowed, err := r.mayRemove(ctx, releasedPV{live, seen}); !allowed {
		return err
	}

	if live.DeletionTimestamp == nil {
		// The precondition fails if the PV has changed meanwhile, for example in its reclaim policy.
		err := volumes.Delete(ctx, pv.Name, metav1.DeleteOptions{
			Preconditions: &metav1.Preconditions{UID: &live.UID, ResourceVersion: &live.ResourceVersion},
		})
		if err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("delete PersistentVolume: %w", err)
		}
	}

	r.cfg.Recorder.Eventf(pv, corev1.EventTypeWarning, wellknown.EventNodeGone,
		"All nodes that can access this volume of driver %s are gone. The PersistentVolume is removed, but the data of volume %q is not deleted",
		r.cfg.Driver, handleOf(pv))

	// No sidecar is left that would delete the volume and then remove the finalizer.
	if err := r.finalizers.Write(ctx, r.cfg.Client,
		cluster.FinalizerPatch{PV: pv.Name, UID: pv.UID, Finalizer: wellknown.FinalizerPV, Remove: true},
	); err != nil {
		return err
	}
	klog.FromContext(ctx).Info("Removed the PersistentVolume of nodes that are gone")
	return nil
}

// handleOf returns the volume's handle, or "" for a volume of the in-tree plugin.
func handleOf(pv *corev1.PersistentVolume) string {
	if pv.Spec.CSI == nil {
		return ""
	}
	return pv.Spec.CSI.VolumeHandle
}
