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
)

// KindClass is the key of the events of StorageClasses in Cluster.Events.
const KindClass = "StorageClass"

// possibly introduces a Warning that may be about another node, because all nodes share one event.
const possibly = ", possibly because of "

// capacity says if the published capacity rules out all nodes that the pod selects.
func (f ClaimFacts) capacity(pod *corev1.Pod) obstacle {
	c := f.Cluster
	driver := c.CSIDrivers.seen()[f.Class.Provisioner]
	if driver == nil || !ptr.Deref(driver.Spec.StorageCapacity, false) {
		return obstacle{}
	}
	byClass, err := c.Capacities.in(metav1.NamespaceAll)
	if err != nil {
		return obstacle{}
	}

	published := byClass[f.Class.Name]
	nodes := c.candidates(pod, f.Class)
	request := f.Claim.Spec.Resources.Requests.Storage()
	withRoom := filter(published, func(p *storagev1.CSIStorageCapacity) bool {
		return cmp.Or(p.MaximumVolumeSize, p.Capacity, &resource.Quantity{}).Cmp(*request) >= 0
	})
	isUnknown := len(nodes) == 0 && len(published) > 0
	if isUnknown || slices.ContainsFunc(nodes, coveredBy(withRoom)) {
		return obstacle{}
	}

	isCovered := func(node *corev1.Node) bool { return c.hasCapacityObject(f.Class.Name, node) }
	hasAnyObject := slices.ContainsFunc(nodes, isCovered)
	lacksObject := func(node *corev1.Node) bool { return c.mayRunDriver(node, driver.Name) && !isCovered(node) }
	switch {
	case hasAnyObject:
		return f.withoutRoom(nodes, lacksObject)
	case len(nodes) > 0 && !slices.ContainsFunc(nodes, lacksObject):
		return obstacle{cause: fmt.Sprintf("driver %s is not registered on any node that the pod selects: check its node plugin", driver.Name)}
	}
	return f.withoutCapacity(len(published) > 0)
}

// withoutRoom is the obstacle if the published capacity is too small.
func (f ClaimFacts) withoutRoom(nodes []*corev1.Node, lacksObject func(*corev1.Node) bool) obstacle {
	o := obstacle{lacksSpace: true}
	o.cause = fmt.Sprintf("no CSIStorageCapacity of StorageClass %s has room for %s on the nodes that the pod selects",
		f.Class.Name, f.Claim.Spec.Resources.Requests.Storage())

	// A Warning outlives its cause by an hour, so it counts only while a node lacks its object.
	failure, _ := f.Cluster.capacityFailure(f.Class)
	if failure == "" {
		return o
	}
	if i := slices.IndexFunc(nodes, lacksObject); i >= 0 {
		o.cause += ", and none is published for node " + nodes[i].Name + possibly + failure
		o.endsWithError = true
	}
	return o
}

// withoutCapacity is the obstacle if none of the pod's nodes has a CSIStorageCapacity.
func (f ClaimFacts) withoutCapacity(otherNodesHaveSome bool) obstacle {
	cause := "no capacity is published for StorageClass " + f.Class.Name
	if otherNodesHaveSome {
		cause += " on the nodes that the pod selects"
	}

	switch failure, err := f.Cluster.capacityFailure(f.Class); {
	case failure != "" && otherNodesHaveSome:
		return obstacle{cause: cause + possibly + failure, endsWithError: true}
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

// capacityFailure quotes the error in the sidecar's newest Warning about the capacity of a class, or returns "".
func (c *Cluster) capacityFailure(class *storagev1.StorageClass) (string, error) {
	events, err := c.Events[KindClass].in(metav1.NamespaceDefault)
	newest := newestOf(events[class.UID], "CapacityUnknown")
	if newest == nil {
		return "", err
	}

	shown := *newest
	if _, cause, found := strings.Cut(shown.Message, "might not be scheduled: "); found {
		shown.Message = cause
	}
	return QuoteEvent(&shown, c.Now), nil
}

// candidates returns the nodes that both the pod and the class allow, or nil if they are unknown.
func (c *Cluster) candidates(pod *corev1.Pod, class *storagev1.StorageClass) []*corev1.Node {
	nodes, err := c.Nodes.in(metav1.NamespaceAll)
	if err != nil {
		return nil
	}
	if terms := allowedTerms(class); len(terms) > 0 {
		nodes = matching(nodes, terms)
	}
	return filter(nodes, selectedBy(pod))
}

// mayRunDriver reports whether the node has registered the driver, or that is unknown.
func (c *Cluster) mayRunDriver(node *corev1.Node, driver string) bool {
	all, err := c.CSINodes.in(metav1.NamespaceAll)
	return err != nil || hasDriver(all[node.Name], driver)
}

// hasDriver reports whether the CSINode, which may be nil, lists the driver.
func hasDriver(node *storagev1.CSINode, driver string) bool {
	return node != nil && slices.ContainsFunc(node.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == driver })
}

type classOnNode struct{ class, node string }

// hasCapacityObject reports whether any capacity of the class is published for the node.
func (c *Cluster) hasCapacityObject(class string, node *corev1.Node) bool {
	if c.covered == nil {
		c.covered = map[classOnNode]bool{}
	}
	key := classOnNode{class, node.Name}
	if _, known := c.covered[key]; !known {
		c.covered[key] = coveredBy(c.Capacities.seen()[class])(node)
	}
	return c.covered[key]
}

// coveredBy returns a test for the nodes to which one of the objects applies.
func coveredBy(objects []*storagev1.CSIStorageCapacity) func(*corev1.Node) bool {
	return func(node *corev1.Node) bool {
		return slices.ContainsFunc(objects, func(object *storagev1.CSIStorageCapacity) bool { return covers(object.NodeTopology, node) })
	}
}

func covers(topology *metav1.LabelSelector, node *corev1.Node) bool {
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
