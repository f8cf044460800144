package waits

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
)

// This file evaluates and describes node selectors. A node matches a list of terms if it matches any
// of them, and it matches a term if it meets all of the term's requirements.

// affinityOf returns the terms of the volume's node affinity, or nil if it has none. pv may be nil.
func affinityOf(pv *corev1.PersistentVolume) []corev1.NodeSelectorTerm {
	if pv == nil || pv.Spec.NodeAffinity == nil || pv.Spec.NodeAffinity.Required == nil {
		return nil
	}
	return pv.Spec.NodeAffinity.Required.NodeSelectorTerms
}

// allowedTopologyTerms converts the allowedTopologies of a class to node selector terms.
func allowedTopologyTerms(class *storagev1.StorageClass) []corev1.NodeSelectorTerm {
	terms := make([]corev1.NodeSelectorTerm, len(class.AllowedTopologies))
	for i, allowed := range class.AllowedTopologies {
		for _, label := range allowed.MatchLabelExpressions {
			terms[i].MatchExpressions = append(terms[i].MatchExpressions, labelIn(label.Key, label.Values...))
		}
	}
	return terms
}

// labelIn returns the requirement that a label has one of the values.
func labelIn(key string, values ...string) corev1.NodeSelectorRequirement {
	return corev1.NodeSelectorRequirement{Key: key, Operator: corev1.NodeSelectorOpIn, Values: values}
}

// nodesMatching returns the nodes that match the terms of a volume or a class.
func nodesMatching(nodes []*corev1.Node, terms []corev1.NodeSelectorTerm) []*corev1.Node {
	selector := nodeaffinity.NewLazyErrorNodeSelector(&corev1.NodeSelector{NodeSelectorTerms: terms})
	// The scheduler compares a volume only with the labels of a node, and not with its name.
	var labelsOnly corev1.Node
	return lists.Filter(nodes, func(node *corev1.Node) bool {
		labelsOnly.Labels = node.Labels
		matches, _ := selector.Match(&labelsOnly) // An invalid term matches nothing.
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

// podContradicts reports whether not even a new node could match both the pod and the terms.
func podContradicts(pod *corev1.Pod, terms []corev1.NodeSelectorTerm) bool {
	var nodeSelector corev1.NodeSelectorTerm
	for key, value := range pod.Spec.NodeSelector {
		nodeSelector.MatchExpressions = append(nodeSelector.MatchExpressions, labelIn(key, value))
	}
	if selectorsContradict([]corev1.NodeSelectorTerm{nodeSelector}, terms) {
		return true
	}

	if pod.Spec.Affinity == nil || pod.Spec.Affinity.NodeAffinity == nil {
		return false
	}
	required := pod.Spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution
	return required != nil && selectorsContradict(required.NodeSelectorTerms, terms)
}

// selectorsContradict reports whether it is certain that no set of labels matches both selectors.
func selectorsContradict(first, second []corev1.NodeSelectorTerm) bool {
	for _, a := range first {
		for _, b := range second {
			if !termsContradict(a, b) {
				return false
			}
		}
	}
	return true
}

// termsContradict reports whether the terms allow no common value for some label. It considers only
// the operator In.
func termsContradict(first, second corev1.NodeSelectorTerm) bool {
	for _, a := range first.MatchExpressions {
		for _, b := range second.MatchExpressions {
			bothUseIn := a.Operator == corev1.NodeSelectorOpIn && b.Operator == corev1.NodeSelectorOpIn
			if a.Key == b.Key && bothUseIn && !sets.New(a.Values...).HasAny(b.Values...) {
				return true
			}
		}
	}
	return false
}

// describeTerms formats the terms for the user, such as "zone=a and rack In (1, 2) or zone=b".
func describeTerms(terms []corev1.NodeSelectorTerm) string {
	var alternatives []string
	for _, term := range terms {
		var requirements []string
		for _, requirement := range slices.Concat(term.MatchExpressions, term.MatchFields) {
			requirements = append(requirements, describeRequirement(requirement))
		}
		alternatives = append(alternatives, strings.Join(requirements, " and "))
	}
	return Quote(Enumerate(alternatives, " or "))
}

func describeRequirement(r corev1.NodeSelectorRequirement) string {
	if r.Operator == corev1.NodeSelectorOpIn && len(r.Values) == 1 {
		return r.Key + "=" + r.Values[0]
	}
	return fmt.Sprintf("%s %s (%s)", r.Key, r.Operator, Enumerate(r.Values, ", "))
}
