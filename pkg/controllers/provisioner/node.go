package provisioner

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/nodelocal"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// This file has the rules for the selected node: which instance serves a claim in node deployment, and
// what happens if the node is full or gone.

// contendFor reports whether this instance provisions the claim, as a central one always does. In node
// deployment it may try to select its own node first. If it returns false, next is the result for the key.
func (c *Controller) contendFor(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) (isOurs bool, next loop.Result) {
	if c.ownership == nil {
		return true, loop.Done()
	}
	isOurs, isOfOtherNode, next := c.ownership.Own(ctx, claim, class)
	if isOfOtherNode {
		c.ignored(claim, provisioning.IgnoredNode)
	}
	return isOurs, next
}

// reselectionPause is how long a node that was removed from a claim is not tried for it again. The
// scheduler backs off by itself, but another controller may select the same node immediately.
const reselectionPause = time.Second

// givenBack remembers the selected nodes that were just removed from claims. It is not part of a
// claim's state, which is dropped while no node is selected. Safe for concurrent use.
type givenBack struct {
	until sync.Map // from selection to time.Time
}

type selection struct {
	claim types.UID
	node  string
}

func (g *givenBack) add(claim types.UID, node string) {
	key := selection{claim, node}
	until := time.Now().Add(reselectionPause)
	g.until.Store(key, until)
	time.AfterFunc(reselectionPause, func() { g.until.CompareAndDelete(key, until) })
}

// pause returns how long the claim, which may be nil, must wait before its selected node is tried.
func (g *givenBack) pause(claim *corev1.PersistentVolumeClaim) time.Duration {
	if claim == nil {
		return 0
	}
	value, _ := g.until.Load(selection{claim.UID, volume.SelectedNode(claim)})
	if until, found := value.(time.Time); found {
		return time.Until(until)
	}
	return 0
}

// unsetNode removes the annotation for the selected node from the claim, so that the scheduler selects a node again. It
// does nothing if another node is selected already.
func (c *Controller) unsetNode(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, node string,
) provisioning.Input {
	if c.contender != nil {
		c.contender.GaveBack(claim.UID)
	}
	var removed bool
	name := types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}
	_, err := cluster.UpdateClaim(ctx, c.client, name, claim.UID, func(live *corev1.PersistentVolumeClaim) bool {
		removed = live.Annotations[wellknown.AnnSelectedNode] == node
		if removed {
			delete(live.Annotations, wellknown.AnnSelectedNode)
		}
		return removed
	})
	if err != nil {
		klog.FromContext(ctx).Error(err, "Cannot remove the selected node from the PVC, trying again with the same node",
			"node", node)
		removed = false
	} else {
		klog.FromContext(ctx).V(2).Info("Requested another node from the scheduler", "node", node, "removed", removed)
	}
	if removed {
		c.givenBack.add(claim.UID, node)
	}
	return provisioning.NodeUnset{Removed: removed}
}

// withSourcePlace returns the driver's error with its outcome, and with the place of the source if the selected node
// cannot reach that. Where the nodes contend for the claim, this one then gives it back after a final error: nobody
// else would take it away, and the node of the source may have returned.
func (c *Controller) withSourcePlace(plan *provisioning.Plan, result outcome.Outcome, err error) error {
	final := result == outcome.Failed || result == outcome.Reschedule
	contended := c.contender != nil && c.contender.Contends(plan.Class)
	if !final || !contended || !plan.SourcePlace.OutOfReach {
		return outcome.With(result, plan.WithSourceNote(err))
	}
	return outcome.With(outcome.Reschedule, fmt.Errorf(
		"%w; the data source %s %s/%s is %s, which node %q cannot reach: the PVC is given back, so that the node of the source can try first",
		err, plan.Source.KindName, plan.Source.Namespace, plan.Source.Name, plan.SourcePlace.Where, plan.SelectedNode))
}

// warnIfUnreachable tells a living claim that no node can reach its new volume. That is saved all the same: some
// drivers always put a copy beside its source, and would do so again.
func (c *Controller) warnIfUnreachable(p *pass, pv *corev1.PersistentVolume, accessible []*csi.Topology) {
	if c.reader.Unreachable(accessible) && !p.operation().Plan.ChosenByClass(accessible) && !claimstate.IsBoundOrDeleted(p.cached) {
		event := provisioning.EventUnreachable(pv, accessible)
		if rebind.Offers(c.reader.ServedClass(pv.Spec.StorageClassName), pv) {
			// This is no marked command, because a long event would lose that, whereas it keeps its last words.
			event.Message += fmt.Sprintf(". Right before you recreate it, have an administrator annotate PersistentVolume %s "+
				"with %s=%s, or the PVC can get this volume back", pv.Name, wellknown.AnnRebind, rebind.Never)
		}
		c.events.Record(p.cached, event)
	}
}

// isOfOtherNode reports in node deployment whether another node is selected for the claim.
func (c *Controller) isOfOtherNode(claim *corev1.PersistentVolumeClaim) bool {
	selected := claim.Annotations[wellknown.AnnSelectedNode]
	return c.node != "" && selected != "" && selected != c.node
}

// leaveToOtherNode counts the claim as ignored. Queuing it would waste a worker, since each instance
// gets the events of all claims.
func (c *Controller) leaveToOtherNode(claim *corev1.PersistentVolumeClaim) {
	if c.contender != nil {
		c.contender.Taken(claim)
	}
	c.ownership.Forget(claim.UID)
	c.ignored(claim, provisioning.IgnoredNode)
}

// awaitNode keeps the open operation of a claim that waits for a node. In node deployment this node contends for it
// again.
func (c *Controller) awaitNode(
	ctx context.Context, p *pass, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) loop.Result {
	next := c.step(ctx, p, provisioning.Observed{Standing: provisioning.WaitingForNode})
	if c.ownership != nil && class != nil {
		if _, _, contend := c.ownership.Own(ctx, claim, class); contend != loop.Done() {
			return contend
		}
	}
	return next
}

// lostNodeGrace is how long an orphaned operation continues even if its node is gone. The node may
// register again, and some network storage has a topology that only looks local.
const lostNodeGrace = time.Hour

// endOnLostNode returns the input that ends an orphaned operation whose storage has gone with its
// node, or nil if the operation continues.
func (c *Controller) endOnLostNode(ctx context.Context, op provisioning.Operation) provisioning.Input {
	node := op.Plan.SelectedNode
	since := op.Progress.OrphanedSince
	isOverdue := !since.IsZero() && time.Since(since) >= lostNodeGrace
	if !isOverdue || !nodelocal.IsSegmentOf(op.Plan.FirstTopology(), node) || c.reader.Topologies == nil {
		return nil
	}

	// The caches of the topology spare a request for each node that exists.
	_, err := c.reader.Topologies.Require(ctx, topology.Request{SelectedNode: node, Strict: true})
	if !errors.Is(err, topology.ErrNodeGone) {
		return nil
	}
	// That error also covers a node that has only lost its CSINode, as a Terminating one can.
	if _, err := c.client.CoreV1().Nodes().Get(ctx, node, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		return nil
	}
	return provisioning.Abandoned{
		Reason: provisioning.ReportExpired,
		Cause:  fmt.Sprintf("the PVC has not needed it for an hour, and its node %q no longer exists", node),
	}
}
