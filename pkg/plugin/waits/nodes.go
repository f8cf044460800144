package waits

import (
	"regexp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/undo"
)

// This file checks the state of nodes: whether they exist, are ready, and have registered a driver.

// describeNodeFault says that the named node is gone or not ready. It returns "" if the node is
// fine, if the name is empty, or if the nodes are unknown.
func (c *Cluster) describeNodeFault(name string) string {
	nodes, err := c.Nodes.get(metav1.NamespaceAll)
	if name == "" || err != nil {
		return ""
	}

	switch node := findNode(nodes, name); {
	case node == nil:
		return "node " + name + " does not exist"
	case isNotReady(node):
		return "node " + name + " is not ready"
	}
	return ""
}

// Loss says that the volume is local to a node that no longer exists, or returns "".
func (c *Cluster) Loss(pv *corev1.PersistentVolume) string {
	// The nodes are listed only for a volume that may be local. A nil nodeCheck finds no loss.
	if c.nodeCheck == nil && undo.MayBeLocal(pv) {
		if nodes, err := c.Nodes.get(metav1.NamespaceAll); err == nil {
			c.nodeCheck = undo.Among(nodes)
		}
	}
	return c.nodeCheck.Loss(pv)
}

// timeoutAdviceRegexp matches what package driver adds to the error of a call that has timed out.
var timeoutAdviceRegexp = regexp.MustCompile(hint.RaiseTimeout + `[^)]*`)

// OnNode corrects the failure of a request for a volume on the given node. If the call has timed out
// and the node is gone, it returns a copy that says so instead of advising a longer timeout.
// Otherwise it returns failure itself. Both c and failure may be nil.
func (c *Cluster) OnNode(failure *Failure, node string) *Failure {
	if c == nil || failure == nil || node == "" || !timeoutAdviceRegexp.MatchString(failure.Message) {
		return failure
	}
	nodes, err := c.Nodes.get(metav1.NamespaceAll)
	if err != nil || findNode(nodes, node) != nil {
		return failure
	}

	nodeIsGone := "node " + Quote(node) + " no longer exists"
	corrected := *failure
	corrected.Message = timeoutAdviceRegexp.ReplaceAllLiteralString(failure.Message, nodeIsGone)
	return &corrected
}

// mayRunDriver reports whether the node has registered the driver, or whether that is unknown.
func (c *Cluster) mayRunDriver(node *corev1.Node, driver string) bool {
	csiNodes, err := c.CSINodes.get(metav1.NamespaceAll)
	return err != nil || isDriverRegistered(csiNodes[node.Name], driver)
}

// isDriverRegistered reports whether the CSINode, which may be nil, lists the driver.
func isDriverRegistered(csiNode *storagev1.CSINode, driver string) bool {
	if csiNode == nil {
		return false
	}
	return slices.ContainsFunc(csiNode.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == driver })
}

// findNode returns the node with the given name, or nil.
func findNode(nodes []*corev1.Node, name string) *corev1.Node {
	for _, node := range nodes {
		if node.Name == name {
			return node
		}
	}
	return nil
}

// isNotReady reports whether the node has a Ready condition that is False or Unknown.
func isNotReady(node *corev1.Node) bool {
	return slices.ContainsFunc(node.Status.Conditions, func(condition corev1.NodeCondition) bool {
		return condition.Type == corev1.NodeReady && condition.Status != corev1.ConditionTrue
	})
}
