package nodedeployment

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// peersPoll is how often a claim is retried while the list of the driver's nodes is incomplete.
const peersPoll = 50 * time.Millisecond

// CapacityGetter calls the driver's GetCapacity.
type CapacityGetter interface {
	GetCapacity(ctx context.Context, req *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error)
}

// Peers has the nodes that run the driver. Its methods may be called concurrently.
type Peers interface {
	// Ready reports whether Nodes is complete. It becomes true within seconds of the first call.
	Ready() bool
	// Nodes returns the names of the nodes that registered the driver, or none if they can't be read.
	Nodes() []string
}

// Ownership decides which claims the sidecar of one node provisions with --node-deployment. A claim
// belongs to its selected node. With immediate binding the scheduler selects none, so the nodes
// contend: each tries to select itself after a wait. Once set up, it is safe for concurrent use.
type Ownership struct {
	// Reader reads the objects that decisions depend on, and names this node. Required.
	Reader *lookup.Reader
	// Events records events on claims. Required, except for Decide and HasCapacity.
	Events *events.Recorder
	// Contention tracks how long this node waits. Required, except for Decide and HasCapacity.
	Contention *Contention
	// Peers are the nodes that contend. If it is nil, the first wait for each claim is random.
	Peers Peers
	// Driver returns the capacity of this node. If it is nil, any claim fits.
	Driver CapacityGetter
	// ImmediateBinding lets this node contend for claims of classes that bind immediately
	// (--node-deployment-immediate-binding).
	ImmediateBinding bool
	// RetryStart is the shortest wait after a failure.
	RetryStart time.Duration
	// RetryMax limits the backoff for a claim that this node gave back, because it couldn't create
	// the volume. If it is zero, the backoff does not grow.
	RetryMax time.Duration
}

// Decision is what the instance of one node does about a claim.
type Decision int

const (
	// Ignored means that this instance does nothing.
	Ignored Decision = iota
	// Owned means that this node is the claim's selected node, so this instance provisions it.
	Owned
	// Contend means that no node is selected, and that this instance tries to select its own after a wait.
	Contend
)

// Decide returns what this instance does about the claim. An error comes only with Ignored, and
// says why the class excludes this node, or why that couldn't be checked.
func (o *Ownership) Decide(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) (Decision, error) {
	if selected := claim.Annotations[wellknown.AnnSelectedNode]; selected != "" {
		if selected == o.Reader.Node {
			return Owned, nil
		}
		return Ignored, nil
	}
	if !o.Contends(class) {
		return Ignored, nil
	}
	if err := o.checkAllowedTopologies(ctx, claim, class); err != nil {
		return Ignored, err
	}
	return Contend, nil
}

// Contends reports whether the nodes contend for the claims of the class, which may be nil.
func (o *Ownership) Contends(class *storagev1.StorageClass) bool {
	if !o.ImmediateBinding || class == nil {
		return false
	}
	// Unlike in the API, a class without a binding mode does not count as Immediate here.
	return class.VolumeBindingMode != nil && *class.VolumeBindingMode == storagev1.VolumeBindingImmediate
}

// checkAllowedTopologies returns an error if allowedTopologies of the class exclude this node.
func (o *Ownership) checkAllowedTopologies(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) error {
	reader := o.Reader
	if len(class.AllowedTopologies) == 0 || reader.Topologies == nil {
		return nil
	}
	translated, err := reader.Settings.TranslateClass(class, reader.Translator)
	if err != nil {
		return nil //nolint:nilerr // The node that takes the claim reports the error.
	}
	_, err = reader.Topologies.Require(ctx,
		reader.Settings.TopologyRequest(claim, translated, provisioning.Placement{Node: reader.Node}))
	return err
}

// Own reports whether this node is the claim's selected node. If the claim has none, Own may try to
// select this node. It still returns false then, and the update of the claim queues the claim again.
// other is true if the claim is left to other nodes. next tells the workqueue when to retry.
func (o *Ownership) Own(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) (own, other bool, next loop.Result) {
	decision, topologyErr := o.Decide(ctx, claim, class)
	switch decision {
	case Owned:
		o.NoteTaken(claim)
		return true, false, loop.Done()
	case Ignored:
		if errors.Is(topologyErr, topology.ErrLabelsUnread) {
			klog.FromContext(ctx).Error(topologyErr, "Cannot check the allowed topologies of the class, trying again")
			return false, false, loop.Requeue()
		}
		if topologyErr != nil {
			klog.FromContext(ctx).V(4).Info("The allowed topologies of the class exclude this node", "err", topologyErr)
		}
		if claim.Annotations[wellknown.AnnSelectedNode] != "" {
			o.NoteTaken(claim)
		}
		o.Contention.Forget(claim.UID)
		return false, true, loop.Done()
	case Contend: // This is handled below.
	}

	if wait := o.remainingWait(ctx, claim, class); wait > 0 {
		return false, false, loop.RequeueAfter(wait)
	}
	return false, false, o.contend(ctx, claim, class)
}

// NoteGivenBack records that this node cannot create the volume of the claim. Call it before the
// selected node is removed. From then on, this node lets all nodes go first that haven't given the
// claim back.
func (o *Ownership) NoteGivenBack(claim types.UID) {
	o.Contention.gaveBack(claim, time.Now(), o.RetryStart, max(o.RetryStart, o.RetryMax))
}

// Forget ends the wait for a claim that has an owner or is gone.
func (o *Ownership) Forget(claim types.UID) { o.Contention.Forget(claim) }

// remainingWait returns how long to wait before this node may try to become the owner of the claim.
func (o *Ownership) remainingWait(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) time.Duration {
	uid := claim.UID
	if o.Contention.Has(uid) {
		return o.Contention.Wait(uid, time.Now(), Order{}) // The order matters only for a new claim.
	}
	order, ready := o.order(uid, class)
	if !ready {
		return peersPoll
	}

	// The node of the claim's data source goes first, which can change this node's wait and rank.
	if hasSource(claim) {
		readCtx, cancel := loop.UntilStop(ctx)
		defer cancel()
		var wait time.Duration
		if wait, order = o.sourceTurn(readCtx, claim, order); wait > 0 {
			return wait
		}
	}
	return o.Contention.Wait(uid, time.Now(), order)
}

// order returns the rank of this node for the claim. ready is false until the other nodes are listed.
func (o *Ownership) order(claim types.UID, class *storagev1.StorageClass) (_ Order, ready bool) {
	// With allowedTopologies there is no order, because a node does not know which others the class admits.
	if o.Peers == nil || len(class.AllowedTopologies) > 0 {
		return Order{}, true
	}
	if !o.Peers.Ready() {
		return Order{}, false
	}
	return OrderOf(claim, o.Reader.Node, o.Peers.Nodes()), true
}

// warnOfShortage records an event about why the claim does not fit on this node, once all other
// nodes have had their turn to take it.
func (o *Ownership) warnOfShortage(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, shortage error) {
	isTimeToWarn := o.Contention.takeWarning(claim.UID, time.Now())
	if !isTimeToWarn {
		return
	}
	// Only the first few nodes warn. If the order is unknown, no node warns, because the alternative
	// is a warning from every node of a large cluster.
	if order, _ := o.order(claim.UID, class); order.Of > 0 && order.Place < reportingNodes {
		o.Events.Record(claim, provisioning.EventFailed(fmt.Errorf(
			"no node has taken the PVC, and it does not fit on node %q: %w. Add capacity, or request a smaller volume",
			o.Reader.Node, shortage)))
	}
}

// contend tries to make this node the owner of the claim, if it has the capacity.
func (o *Ownership) contend(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) loop.Result {
	logger := klog.FromContext(ctx)
	driverCtx, cancel := loop.UntilStop(ctx)
	defer cancel()
	shortage := o.checkCapacity(driverCtx, claim, class)
	if driverCtx.Err() != nil {
		return loop.Requeue() // The sidecar is shutting down.
	}
	if shortage != nil {
		o.warnOfShortage(claim, class, shortage)
		wait := o.Contention.Backoff(claim.UID, time.Now())
		logger.V(4).Info("Not enough capacity on this node", "after", wait)
		return loop.RequeueAfter(max(wait, o.RetryStart))
	}

	selected, err := o.selectNode(ctx, claim)
	if err != nil {
		wait := o.Contention.Backoff(claim.UID, time.Now())
		logger.Error(err, "Cannot become the owner of the PVC, trying again", "node", o.Reader.Node, "after", wait)
		// selectNode returns no error if another node won. Even a conflict is therefore worth an
		// event: it means that the claim kept changing.
		o.Events.Record(claim, provisioning.EventFailed(fmt.Errorf("select node %q for the PVC: %w", o.Reader.Node, err)))
		return loop.RequeueAfter(max(wait, o.RetryStart))
	}

	o.NoteTaken(claim)
	if selected {
		logger.V(2).Info("Became the owner of the PVC", "node", o.Reader.Node)
	}
	return loop.Done()
}

// selectNode writes this node on the claim. It returns false if the claim is gone or needs no node.
func (o *Ownership) selectNode(ctx context.Context, claim *corev1.PersistentVolumeClaim) (selected bool, err error) {
	name := types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}
	_, err = cluster.UpdateClaim(ctx, o.Reader.Client, name, claim.UID, func(live *corev1.PersistentVolumeClaim) bool {
		selected = live.Annotations[wellknown.AnnSelectedNode] == "" && live.Spec.VolumeName == "" &&
			live.DeletionTimestamp == nil
		if selected {
			if live.Annotations == nil {
				live.Annotations = map[string]string{}
			}
			live.Annotations[wellknown.AnnSelectedNode] = o.Reader.Node
		}
		return selected
	})
	if errors.Is(err, cluster.ErrGone) {
		return false, nil
	}
	return selected, err
}

// HasCapacity reports whether this node has the capacity for the claim. If that can't be determined,
// it returns true, so that some node takes the claim and reports the error. Every node makes this
// check, so it reads no more objects than it needs.
func (o *Ownership) HasCapacity(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) bool {
	return o.checkCapacity(ctx, claim, class) == nil
}

// checkCapacity returns why the claim does not fit on this node, or nil if it may fit.
func (o *Ownership) checkCapacity(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) error {
	if o.Driver == nil {
		return nil
	}

	facts := o.Reader.CapacityFacts(ctx, claim, class, provisioning.Placement{Node: o.Reader.Node})
	request, err := provisioning.CapacityRequest(facts, o.Reader.Settings)
	size := request.GetCapacityRange().GetRequiredBytes()
	if err != nil || size == 0 {
		return nil //nolint:nilerr // The node that takes the claim reports the error.
	}

	// This error is returned if there is no topology to ask about.
	shortage := errors.New("the topology requirement excludes the node")
	for _, accessible := range capacityTopologies(request.GetAccessibilityRequirements(), o.Reader.NodeTopology) {
		answer, err := o.Driver.GetCapacity(ctx, &csi.GetCapacityRequest{
			VolumeCapabilities: request.GetVolumeCapabilities(),
			Parameters:         request.GetParameters(),
			AccessibleTopology: accessible,
		})
		if err != nil {
			klog.FromContext(ctx).V(2).Info("Cannot read the capacity of this node, trying to create the volume", "err", err)
			return nil
		}
		if hasCapacity(size, answer) {
			return nil
		}
		shortage = errNoCapacity(size, answer)
	}
	return shortage
}
