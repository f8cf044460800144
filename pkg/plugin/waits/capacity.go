package waits

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// This file checks whether the CSIStorageCapacity objects keep the scheduler from placing a PVC.

// KindClass is the key of the events of StorageClasses in Cluster.Events.
const KindClass = "StorageClass"

// possiblyBecauseOf introduces a Warning that may be about another node, because all nodes share
// one event on the StorageClass.
const possiblyBecauseOf = ", possibly because of "

// capacityObstacle returns why the published capacity rules out all nodes that the pod selects. It
// returns the zero value if some node has room, or if that is unknown.
func (f ClaimFacts) capacityObstacle(pod *corev1.Pod) obstacle {
	c := f.Cluster
	driver := c.CSIDrivers.bestEffort()[f.Class.Provisioner]
	if driver == nil || !ptr.Deref(driver.Spec.StorageCapacity, false) {
		return obstacle{} // The scheduler ignores the capacity of this driver.
	}
	byClass, err := c.Capacities.get(metav1.NamespaceAll)
	if err != nil {
		return obstacle{}
	}

	published := byClass[f.Class.Name]
	nodes := c.candidateNodes(pod, f.Class)
	if len(nodes) == 0 && len(published) > 0 {
		return obstacle{} // Without nodes, it is unknown which of the objects apply.
	}
	withRoom := lists.Filter(published, f.fitsInto)
	if slices.ContainsFunc(nodes, func(node *corev1.Node) bool { return anyAppliesTo(withRoom, node) }) {
		return obstacle{}
	}

	hasObject := func(node *corev1.Node) bool { return c.hasCapacityObject(f.Class.Name, node) }
	lacksObject := func(node *corev1.Node) bool { return c.mayRunDriver(node, driver.Name) && !hasObject(node) }
	switch {
	case slices.ContainsFunc(nodes, hasObject):
		return f.insufficientCapacity(nodes, lacksObject)
	case len(nodes) > 0 && !slices.ContainsFunc(nodes, lacksObject):
		// No node has an object, and none should have one.
		const format = "driver %s is not registered on any node that the pod selects: check its node plugin"
		return obstacle{cause: fmt.Sprintf(format, driver.Name)}
	}
	return f.unpublishedCapacity(len(published) > 0)
}

// fitsInto reports whether the object has room for the PVC. As for the scheduler, maximumVolumeSize
// takes precedence over capacity.
func (f ClaimFacts) fitsInto(object *storagev1.CSIStorageCapacity) bool {
	limit := cmp.Or(object.MaximumVolumeSize, object.Capacity, &resource.Quantity{})
	return limit.Cmp(*f.Claim.Spec.Resources.Requests.Storage()) >= 0
}

// insufficientCapacity returns the obstacle if the capacity that is published for the nodes is too
// small. lacksObject reports whether a node should have a CSIStorageCapacity, but has none.
func (f ClaimFacts) insufficientCapacity(nodes []*corev1.Node, lacksObject func(*corev1.Node) bool) obstacle {
	cause := fmt.Sprintf("no CSIStorageCapacity of StorageClass %s has room for %s on the nodes that the pod selects",
		f.Class.Name, f.Claim.Spec.Resources.Requests.Storage())
	found := obstacle{cause: cause, lacksSpace: true}

	failure, _ := f.Cluster.quoteCapacityFailure(f.Class)
	if failure == "" {
		return found
	}
	// A Warning outlives its cause by an hour, so it counts only while a node lacks its object.
	if i := slices.IndexFunc(nodes, lacksObject); i >= 0 {
		found.cause += ", and none is published for node " + nodes[i].Name + possiblyBecauseOf + failure
		found.endsWithError = true
	}
	return found
}

// unpublishedCapacity returns the obstacle if none of the pod's nodes has a CSIStorageCapacity.
func (f ClaimFacts) unpublishedCapacity(otherNodesHaveSome bool) obstacle {
	cause := "no capacity is published for StorageClass " + f.Class.Name
	if otherNodesHaveSome {
		cause += " on the nodes that the pod selects"
	}

	switch failure, err := f.Cluster.quoteCapacityFailure(f.Class); {
	case failure != "" && otherNodesHaveSome:
		return obstacle{cause: cause + possiblyBecauseOf + failure, endsWithError: true}
	case failure != "":
		return obstacle{cause: cause + ": " + failure, endsWithError: true}
	case err != nil:
		return obstacle{cause: cause + ", and its Warnings are unknown: " + Unreadable("list events", err)}
	case otherNodesHaveSome || f.PublishesCapacity:
		return obstacle{cause: cause + ": check the sidecar's log"}
	}
	return obstacle{cause: fmt.Sprintf("%s: check that the sidecar runs with --enable-capacity, "+
		"which the storageCapacity of CSIDriver %s requires", cause, f.Class.Provisioner)}
}

// quoteCapacityFailure quotes the error in the sidecar's newest Warning about the capacity of a
// class. If it finds no Warning, it returns "" and any error from listing the events.
func (c *Cluster) quoteCapacityFailure(class *storagev1.StorageClass) (string, error) {
	// The events of cluster-scoped objects are in the default namespace.
	events, err := c.Events[KindClass].get(metav1.NamespaceDefault)
	warning := newestEvent(events[class.UID], wellknown.EventCapacityUnknown)
	if warning == nil {
		return "", err
	}

	shortened := *warning
	if _, cause, found := strings.Cut(warning.Message, hint.MightNotBeScheduled); found {
		shortened.Message = cause
	}
	return QuoteEvent(&shortened, c.Now), nil
}

// candidateNodes returns the nodes that both the pod and the class allow, or nil if the nodes are
// unknown.
func (c *Cluster) candidateNodes(pod *corev1.Pod, class *storagev1.StorageClass) []*corev1.Node {
	nodes, err := c.Nodes.get(metav1.NamespaceAll)
	if err != nil {
		return nil
	}
	if terms := allowedTopologyTerms(class); len(terms) > 0 {
		nodes = nodesMatching(nodes, terms)
	}
	return lists.Filter(nodes, selectedBy(pod))
}

// classOnNode is a key of Cluster.capacityCache.
type classOnNode struct {
	class string
	node  string
}

// hasCapacityObject reports whether any capacity of the class is published for the node.
func (c *Cluster) hasCapacityObject(class string, node *corev1.Node) bool {
	if c.capacityCache == nil {
		c.capacityCache = map[classOnNode]bool{}
	}
	key := classOnNode{class: class, node: node.Name}
	if _, isCached := c.capacityCache[key]; !isCached {
		c.capacityCache[key] = anyAppliesTo(c.Capacities.bestEffort()[class], node)
	}
	return c.capacityCache[key]
}

// anyAppliesTo reports whether the topology of any of the objects includes the node.
func anyAppliesTo(objects []*storagev1.CSIStorageCapacity, node *corev1.Node) bool {
	return slices.ContainsFunc(objects, func(object *storagev1.CSIStorageCapacity) bool {
		return topologyIncludes(object.NodeTopology, node)
	})
}

// topologyIncludes reports whether the selector matches the node. A nil selector matches no node.
func topologyIncludes(topology *metav1.LabelSelector, node *corev1.Node) bool {
	if topology == nil {
		return false
	}
	// Most objects are for other nodes. This rules them out without the cost of parsing a selector.
	for key, value := range topology.MatchLabels {
		if node.Labels[key] != value {
			return false
		}
	}
	selector, err := metav1.LabelSelectorAsSelector(topology)
	return err == nil && selector.Matches(labels.Set(node.Labels))
}
