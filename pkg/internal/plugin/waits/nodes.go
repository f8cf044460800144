package waits

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
)

// unreachable says why no node that the pod selects can reach the volume, in a clause without a
// subject. It returns "" if one can, or if that is unknown. pv may be nil.
func (c *Cluster) unreachable(pod *corev1.Pod, pv *corev1.PersistentVolume) string {
	return c.excludes(pod, affinityOf(pv))
}

// excludes is like unreachable, for any node selector.
func (c *Cluster) excludes(pod *corev1.Pod, terms []corev1.NodeSelectorTerm) string {
	if len(terms) == 0 {
		return ""
	}
	nodes, err := c.Nodes.in(metav1.NamespaceAll)
	if err != nil {
		return ""
	}

	needs := "needs a node with " + describeTerms(terms)
	switch reaching := matching(nodes, terms); {
	case len(reaching) == 0:
		return needs + ", and there is no such node"
	case slices.ContainsFunc(reaching, selectedBy(pod)):
		return ""
	case slices.ContainsFunc(nodes, selectedBy(pod)), selectorContradicts(pod, terms):
		return needs + ", and pod " + pod.Name + " selects only other nodes"
	}
	return "" // The pod fits nowhere with or without the volume. An autoscaler may add its node.
}

// confinement says to which nodes a reachable volume limits the pod, or returns "".
func (c *Cluster) confinement(pod *corev1.Pod, pv *corev1.PersistentVolume) string {
	terms := affinityOf(pv)
	if len(terms) == 0 {
		return ""
	}

	limit := "the volume can be used only on nodes with " + describeTerms(terms)
	nodes, err := c.Nodes.in(metav1.NamespaceAll)
	if err != nil {
		return limit
	}
	candidates := filter(matching(nodes, terms), selectedBy(pod))
	if len(candidates) == 0 {
		return "no node matches the pod's own nodeSelector and node affinity"
	}

	var faults []string
	for _, node := range candidates {
		switch taints := untolerated(pod, node); {
		case isUnready(node):
			faults = append(faults, "node "+node.Name+" is not ready")
		case node.Spec.Unschedulable:
			faults = append(faults, "node "+node.Name+" is cordoned")
		case len(taints) > 0:
			faults = append(faults, "node "+node.Name+" has the taint "+Enumerate(taints, " and "))
		default:
			return limit
		}
	}
	return limit + ", where " + Enumerate(faults, ", ")
}

// untolerated returns the taints that keep the pod off the node.
func untolerated(pod *corev1.Pod, node *corev1.Node) (taints []string) {
	for _, taint := range node.Spec.Taints {
		tolerates := func(t corev1.Toleration) bool { return t.ToleratesTaint(klog.Logger{}, &taint, true) }
		if taint.Effect != corev1.TaintEffectPreferNoSchedule && !slices.ContainsFunc(pod.Spec.Tolerations, tolerates) {
			taints = append(taints, taint.ToString())
		}
	}
	return taints
}

// Loss says that the volume is local to a node that no longer exists, or returns "".
func (c *Cluster) Loss(pv *corev1.PersistentVolume) string {
	if c.nodeCheck == nil && undo.MayBeLocal(pv) {
		if nodes, err := c.Nodes.in(metav1.NamespaceAll); err == nil {
			c.nodeCheck = undo.Among(nodes)
		}
	}
	return c.nodeCheck.Loss(pv)
}

// timeoutAdvice matches what package driver adds to the error of a call that has timed out.
var timeoutAdvice = regexp.MustCompile(`if the driver needs longer, raise [^)]*`)

// OnNode returns the failure, which may be nil, of a request for the node. If that node is gone, the
// result says so instead of advising a longer timeout.
func (c *Cluster) OnNode(failure *Failure, node string) *Failure {
	if c == nil || failure == nil || node == "" || !timeoutAdvice.MatchString(failure.Message) {
		return failure
	}
	nodes, err := c.Nodes.in(metav1.NamespaceAll)
	if err != nil || slices.ContainsFunc(nodes, func(n *corev1.Node) bool { return n.Name == node }) {
		return failure
	}

	corrected := *failure
	corrected.Message = timeoutAdvice.ReplaceAllLiteralString(failure.Message, "node "+Quote(node)+" no longer exists")
	return &corrected
}

// nodeFault says if the named node is gone or not ready.
func (c *Cluster) nodeFault(name string) string {
	nodes, err := c.Nodes.in(metav1.NamespaceAll)
	switch i := slices.IndexFunc(nodes, func(node *corev1.Node) bool { return node.Name == name }); {
	case name == "", err != nil:
	case i < 0:
		return "node " + name + " does not exist"
	case isUnready(nodes[i]):
		return "node " + name + " is not ready"
	}
	return ""
}

func isUnready(node *corev1.Node) bool {
	return slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status != corev1.ConditionTrue
	})
}

// affinityOf returns the terms of the volume's node affinity. pv may be nil.
func affinityOf(pv *corev1.PersistentVolume) []corev1.NodeSelectorTerm {
	if pv == nil || pv.Spec.NodeAffinity == nil || pv.Spec.NodeAffinity.Required == nil {
		return nil
	}
	return pv.Spec.NodeAffinity.Required.NodeSelectorTerms
}

func matching(nodes []*corev1.Node, terms []corev1.NodeSelectorTerm) []*corev1.Node {
	selector := nodeaffinity.NewLazyErrorNodeSelector(&corev1.NodeSelector{NodeSelectorTerms: terms})
	var labeled corev1.Node // The scheduler compares a volume with the labels alone.
	return filter(nodes, func(node *corev1.Node) bool {
		labeled.Labels = node.Labels
		matches, _ := selector.Match(&labeled) // An invalid term matches nothing.
		return matches
	})
}

// selectedBy returns a test for the nodes that the pod's spec allows, whatever their taints and load.
func selectedBy(pod *corev1.Pod) func(*corev1.Node) bool {
	required := nodeaffinity.GetRequiredNodeAffinity(pod)
	return func(node *corev1.Node) bool {
		if pod.Spec.NodeName != "" {
			return node.Name == pod.Spec.NodeName
		}
		matches, _ := required.Match(node) // An invalid term matches nothing.
		return matches
	}
}

// selectorContradicts reports whether not even a new node could match both the pod and the terms.
func selectorContradicts(pod *corev1.Pod, terms []corev1.NodeSelectorTerm) bool {
	var selector corev1.NodeSelectorTerm
	for key, value := range pod.Spec.NodeSelector {
		selector.MatchExpressions = append(selector.MatchExpressions, labelIn(key, value))
	}
	if contradict([]corev1.NodeSelectorTerm{selector}, terms) {
		return true
	}

	affinity := cmp.Or(pod.Spec.Affinity, &corev1.Affinity{}).NodeAffinity
	required := cmp.Or(affinity, &corev1.NodeAffinity{}).RequiredDuringSchedulingIgnoredDuringExecution
	return required != nil && contradict(required.NodeSelectorTerms, terms)
}

func labelIn(key string, values ...string) corev1.NodeSelectorRequirement {
	return corev1.NodeSelectorRequirement{Key: key, Operator: corev1.NodeSelectorOpIn, Values: values}
}

func describeTerms(terms []corev1.NodeSelectorTerm) string {
	var alternatives []string
	for _, term := range terms {
		var parts []string
		for _, r := range slices.Concat(term.MatchExpressions, term.MatchFields) {
			if r.Operator == corev1.NodeSelectorOpIn && len(r.Values) == 1 {
				parts = append(parts, r.Key+"="+r.Values[0])
			} else {
				parts = append(parts, fmt.Sprintf("%s %s (%s)", r.Key, r.Operator, Enumerate(r.Values, ", ")))
			}
		}
		alternatives = append(alternatives, strings.Join(parts, " and "))
	}
	return Quote(Enumerate(alternatives, " or "))
}
