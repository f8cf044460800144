package waits

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
)

// This file compares the nodes on which a pod may run with the nodes that can reach its volume.

// whyUnreachable says why no node that the pod selects can reach the volume, in a clause without a
// subject. It returns "" if such a node can reach it, or if that is unknown. pv may be nil.
func (c *Cluster) whyUnreachable(pod *corev1.Pod, pv *corev1.PersistentVolume) string {
	return c.whyNoNodeMatches(pod, affinityOf(pv))
}

// whyNoNodeMatches is like whyUnreachable, but takes the terms of any node selector.
func (c *Cluster) whyNoNodeMatches(pod *corev1.Pod, terms []corev1.NodeSelectorTerm) string {
	if len(terms) == 0 {
		return ""
	}
	nodes, err := c.Nodes.get(metav1.NamespaceAll)
	if err != nil {
		return ""
	}

	requirement := "needs a node with " + describeTerms(terms)
	switch matching := nodesMatching(nodes, terms); {
	case len(matching) == 0:
		return requirement + ", and there is no such node"
	case slices.ContainsFunc(matching, selectedBy(pod)):
		return ""
	case slices.ContainsFunc(nodes, selectedBy(pod)), podContradicts(pod, terms):
		return requirement + ", and pod " + pod.Name + " selects only other nodes"
	}
	// The pod fits on no node, with or without the volume. An autoscaler may add a node that suits
	// both.
	return ""
}

// describeNodeLimit says to which nodes a reachable volume limits the pod. If none of those nodes
// accepts the pod, it also says why. It returns "" if the volume has no node affinity.
func (c *Cluster) describeNodeLimit(pod *corev1.Pod, pv *corev1.PersistentVolume) string {
	terms := affinityOf(pv)
	if len(terms) == 0 {
		return ""
	}

	limit := "the volume can be used only on nodes with " + describeTerms(terms)
	nodes, err := c.Nodes.get(metav1.NamespaceAll)
	if err != nil {
		return limit
	}
	candidates := lists.Filter(nodesMatching(nodes, terms), selectedBy(pod))
	if len(candidates) == 0 {
		return "no node matches the pod's own nodeSelector and node affinity"
	}

	var rejections []string
	for _, node := range candidates {
		rejection := whyNodeRejectsPod(node, pod)
		if rejection == "" {
			return limit
		}
		rejections = append(rejections, rejection)
	}
	return limit + ", where " + Enumerate(rejections, ", ")
}

// whyNodeRejectsPod says that the node is not ready, is cordoned or is tainted, or returns "".
func whyNodeRejectsPod(node *corev1.Node, pod *corev1.Pod) string {
	switch taints := untoleratedTaints(pod, node); {
	case isNotReady(node):
		return "node " + node.Name + " is not ready"
	case node.Spec.Unschedulable:
		return "node " + node.Name + " is cordoned"
	case len(taints) > 0:
		return "node " + node.Name + " has the taint " + Enumerate(taints, " and ")
	}
	return ""
}

// untoleratedTaints returns the taints that keep the pod off the node.
func untoleratedTaints(pod *corev1.Pod, node *corev1.Node) []string {
	const enableComparisonOperators = true
	var taints []string
	for _, taint := range node.Spec.Taints {
		if taint.Effect == corev1.TaintEffectPreferNoSchedule {
			continue
		}
		isTolerated := slices.ContainsFunc(pod.Spec.Tolerations, func(toleration corev1.Toleration) bool {
			return toleration.ToleratesTaint(klog.Logger{}, &taint, enableComparisonOperators)
		})
		if !isTolerated {
			taints = append(taints, taint.ToString())
		}
	}
	return taints
}
