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

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// This file has the rules for a claim's selected node: which instance serves the claim when the
// sidecar runs on every node (node deployment), and what happens if the node is full or gone.

// contendFor reports whether this instance provisions the claim, which is always true without node
// deployment. With node deployment, the instances contend for the claim, so this instance may first
// try to select its own node for it. If isOurs is false, next says when to retry.
func (c *Controller) contendFor(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) (isOurs bool, next loop.Result) {
	if c.ownership == nil {
		return true, loop.Done()
	}
	isOurs, isOfOtherNode, next := c.ownership.Own(ctx, claim, class)
	if isOfOtherNode {
		c.noteIgnored(claim, provisioning.IgnoredNode)
	}
	return isOurs, next
}

// reselectionPause is how long a claim waits if a node that was just removed from it is selected
// again. The scheduler backs off by itself, but another controller may select the node immediately.
const reselectionPause = time.Second

// removedNodes remembers the selected nodes that were just removed from claims. A claim's state
// can't, because the state is dropped while no node is selected. It is safe for concurrent use.
type removedNodes struct {
	// until maps each selection to the time.Time at which its pause ends.
	until sync.Map
}

type selection struct {
	claim types.UID
	node  string
}

func (r *removedNodes) add(claim types.UID, node string) {
	key := selection{claim, node}
	until := time.Now().Add(reselectionPause)
	r.until.Store(key, until)
	time.AfterFunc(reselectionPause, func() { r.until.CompareAndDelete(key, until) })
}

// pause returns how long the claim, which may be nil, must wait before its selected node is tried.
func (r *removedNodes) pause(claim *corev1.PersistentVolumeClaim) time.Duration {
	if claim == nil {
		return 0
	}
	value, _ := r.until.Load(selection{claim.UID, volume.SelectedNode(claim)})
	if until, found := value.(time.Time); found {
		return time.Until(until)
	}
	return 0
}

// unsetNode removes the selected-node annotation from the claim, so that the scheduler selects a
// node again. It leaves the claim unchanged if another node has been selected already.
func (c *Controller) unsetNode(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, node string,
) provisioning.Input {
	if c.ownership != nil {
		c.ownership.NoteGivenBack(claim.UID)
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
		c.removedNodes.add(claim.UID, node)
	}
	return provisioning.NodeUnset{Removed: removed}
}

// withSourcePlace attaches the outcome to the driver's error. If the selected node can't reach the
// data source, it also adds the location of the source to the message.
func (c *Controller) withSourcePlace(plan *provisioning.Plan, result outcome.Outcome, err error) error {
	isFinal := result == outcome.Failed || result == outcome.Reschedule
	nodesContend := c.ownership != nil && c.ownership.Contends(plan.Class)
	if !isFinal || !nodesContend || !plan.SourcePlace.OutOfReach {
		return outcome.With(result, plan.WithSourceNote(err))
	}

	// This node has won the claim but can't reach the source, and the error is final. Nobody else
	// would take the claim away, so give it back. The node of the source may be available again.
	return outcome.With(outcome.Reschedule, fmt.Errorf(
		"%w; the data source %s %s/%s is %s, which node %q cannot reach: the PVC is given back, so that the node of the source can try first",
		err, plan.Source.KindName, plan.Source.Namespace, plan.Source.Name, plan.SourcePlace.Where, plan.SelectedNode))
}

// warnIfUnreachable records a Warning on the claim if no node can reach its new volume. The PV is
// saved anyway, because some drivers always put a clone or restore next to its source, and would do so again.
func (c *Controller) warnIfUnreachable(p *pass, pv *corev1.PersistentVolume, accessible []*csi.Topology) {
	// There is no Warning if the class's allowedTopologies chose the place, because that place may
	// get its first node later. There is none either if the claim no longer needs the volume.
	if c.reader.Unreachable(accessible) && !p.operation().Plan.ChosenByClass(accessible) &&
		!claimstate.IsBoundOrDeleted(p.cachedClaim) {
		event := provisioning.EventUnreachable(pv, accessible)
		if rebind.Offers(c.reader.ServedClass(pv.Spec.StorageClassName), pv) {
			// A recreated claim could get this volume again. The advice is plain text rather than a
			// command from package hint, because a long event loses its command but keeps its end.
			event.Message += fmt.Sprintf(". Right before you recreate it, have an administrator annotate PersistentVolume %s "+
				"with %s=%s, or the PVC can get this volume back", pv.Name, wellknown.AnnRebind, rebind.Never)
		}
		c.events.Record(p.cachedClaim, event)
	}
}

// isOfOtherNode reports whether, in node deployment, another node is selected for the claim.
func (c *Controller) isOfOtherNode(claim *corev1.PersistentVolumeClaim) bool {
	selected := claim.Annotations[wellknown.AnnSelectedNode]
	return c.node != "" && selected != "" && selected != c.node
}

// leaveToOtherNode counts a claim of another node as ignored, and doesn't queue it. Every instance
// gets the events of all claims, so queuing them would waste workers.
func (c *Controller) leaveToOtherNode(claim *corev1.PersistentVolumeClaim) {
	c.ownership.NoteTaken(claim)
	c.ownership.Forget(claim.UID)
	c.noteIgnored(claim, provisioning.IgnoredNode)
}

// awaitNode handles a claim that waits for a node although an earlier call may have created its
// volume. The operation is kept. In node deployment, this node contends for the claim again.
func (c *Controller) awaitNode(
	ctx context.Context, p *pass, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) loop.Result {
	next := c.step(ctx, p, provisioning.Observed{Standing: provisioning.WaitingForNode}.WithClass(class))
	if c.ownership != nil && class != nil {
		if _, _, retry := c.ownership.Own(ctx, claim, class); retry != loop.Done() {
			return retry
		}
	}
	return next
}

// lostNodeGrace is how long an operation must have been orphaned before it ends because its node is
// gone. (An operation is orphaned if its claim no longer needs the volume.) The node may register
// again, and some network storage has a topology that only looks local.
const lostNodeGrace = time.Hour

// endOnLostNode returns the state machine's input that ends an orphaned operation whose storage was
// local to a node that no longer exists. It returns nil if the operation continues.
func (c *Controller) endOnLostNode(ctx context.Context, op provisioning.Operation) provisioning.Input {
	node := op.Plan.SelectedNode
	orphanedSince := op.Progress.OrphanedSince
	isOverdue := !orphanedSince.IsZero() && time.Since(orphanedSince) >= lostNodeGrace
	if !isOverdue || !volume.IsSegmentOfNode(op.Plan.FirstTopology(), node) || c.reader.Topologies == nil {
		return nil
	}

	// Ask the topology caches first, which avoids an API request for each node that exists.
	_, err := c.reader.Topologies.Require(ctx, topology.Request{SelectedNode: node, Strict: true})
	if !errors.Is(err, topology.ErrNodeGone) {
		return nil
	}
	// ErrNodeGone also covers a node that has only lost its CSINode, as a Terminating node can.
	if _, err := c.client.CoreV1().Nodes().Get(ctx, node, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		return nil
	}
	return provisioning.Abandoned{
		Reason: provisioning.ReportExpired,
		Cause:  fmt.Sprintf("the PVC has not needed it for an hour, and its node %q no longer exists", node),
	}
}
