package undo

// Undoing a deletion is of no use if the volume is on the disk of a node that no longer exists. A
// PersistentVolume doesn't say whether it is local to a node, so this file infers that from the
// label keys in its node affinity.

import (
	"regexp"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

var (
	// nodeKeyPattern matches the label keys that identify a single node, such as
	// "kubernetes.io/hostname" and "topology.topolvm.io/node".
	nodeKeyPattern = regexp.MustCompile(`(?i)(^|[/._-])(node|host)[_-]?(name|id)?$`)
	// zoneKeyPattern matches the label keys of zones and regions.
	zoneKeyPattern = regexp.MustCompile(`(?i)(zone|region)$`)
)

// NodeCheck reports whether a label identifies a single node, and that node no longer exists. A nil
// NodeCheck means that the nodes are unknown, so that no node counts as gone.
type NodeCheck func(key, value string) bool

// Among returns the NodeCheck for a cluster that has exactly these nodes.
func Among(nodes []*corev1.Node) NodeCheck {
	nodeNames := sets.New[string]()
	nodeLabels := sets.New[string]()
	// If a label's value is the name of its node, the key identifies nodes, however it is spelled.
	keysWithNodeName := sets.New[string]()
	for _, node := range nodes {
		nodeNames.Insert(node.Name)
		for key, value := range node.Labels {
			nodeLabels.Insert(key + "=" + value)
			if value == node.Name {
				keysWithNodeName.Insert(key)
			}
		}
	}

	return func(key, value string) bool {
		identifiesNode := keysWithNodeName.Has(key) || nodeKeyPattern.MatchString(key)
		// The name counts too, because a node that has just returned lacks the label until the
		// driver has registered there.
		nodeExists := nodeNames.Has(value) || nodeLabels.Has(key+"="+value)
		return identifiesNode && !nodeExists
	}
}

// MayBeLocal reports whether the volume may be local to a node. Only then does the result of Loss
// depend on the nodes, so that they are worth reading.
func MayBeLocal(pv *corev1.PersistentVolume) bool { return PossibleNode(pv) != "" }

// PossibleNode returns the value in the volume's node affinity that may be the name of a node, or
// "" if there is none. Several values are joined with " or ".
func PossibleNode(pv *corev1.PersistentVolume) string {
	// If every node is taken to be gone, lostNodes returns every value that could name one.
	var allAreGone NodeCheck = func(_, _ string) bool { return true }
	return allAreGone.lostNodes(pv)
}

// Loss returns a sentence, without a final period, which says that the volume is local to a node
// that no longer exists. It returns "" if that isn't known to be so.
func (isGone NodeCheck) Loss(pv *corev1.PersistentVolume) string {
	return isGone.describeLoss(pv, "no longer exists, so no pod can use it, and its data may be gone")
}

// Caution is like Loss, for the sidecar to put before an event message that advises undelete. It
// ends with a period and a space. It is worded less certainly than Loss, because the sidecar's cache
// knows only the nodes on which the driver is registered. unreachable reports whether none of those
// nodes is in the given topology.
func Caution(pv *corev1.PersistentVolume, unreachable func([]*csi.Topology) bool) string {
	var isGone NodeCheck = func(key, value string) bool {
		topology := []*csi.Topology{{Segments: map[string]string{key: value}}}
		return nodeKeyPattern.MatchString(key) && unreachable(topology)
	}
	return isGone.describeLoss(pv, "no longer exists or doesn't run the driver, so its data may be gone. ")
}

// IfNodeReturns returns the advice that follows the text of Loss, without a final period.
func IfNodeReturns(pv *corev1.PersistentVolume) string {
	const advice = "Run undelete only if the node returns with its disk"
	// Setting Retain doesn't keep a PersistentVolume that is already being deleted.
	if pv.DeletionTimestamp != nil || pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain {
		return advice
	}
	return advice + ". To keep the PersistentVolume until then, run: " + hint.Command(remedy.Retain(pv.Name))
}

// describeLoss names the volume and its lost node, and ends the sentence with nodeState. It returns
// "" if the volume isn't lost.
func (isGone NodeCheck) describeLoss(pv *corev1.PersistentVolume, nodeState string) string {
	nodes := isGone.lostNodes(pv)
	if nodes == "" {
		return ""
	}
	return "PersistentVolume " + pv.Name + " is local to node " + hint.Plain(nodes) + ", which " + nodeState
}

// lostNodes names the nodes that have the volume, joined with " or ", if all of them are gone.
// Otherwise it returns "".
func (isGone NodeCheck) lostNodes(pv *corev1.PersistentVolume) string {
	if isGone == nil || pv.Spec.NodeAffinity == nil || pv.Spec.NodeAffinity.Required == nil {
		return ""
	}

	// The terms are alternatives, so the volume is lost only if each of them requires a lost node.
	var lost []string
	for _, term := range pv.Spec.NodeAffinity.Required.NodeSelectorTerms {
		i := slices.IndexFunc(term.MatchExpressions, isGone.allowsOnlyLostNodes)
		if i < 0 {
			return ""
		}
		lost = append(lost, term.MatchExpressions[i].Values...)
	}
	return strings.Join(lost, " or ")
}

// allowsOnlyLostNodes reports whether a requirement lists single nodes, all of which are gone.
func (isGone NodeCheck) allowsOnlyLostNodes(requirement corev1.NodeSelectorRequirement) bool {
	if requirement.Operator != corev1.NodeSelectorOpIn {
		return false
	}
	// A zone without nodes isn't lost, because an autoscaler may add a node to it.
	if zoneKeyPattern.MatchString(requirement.Key) {
		return false
	}
	for _, value := range requirement.Values {
		if !isGone(requirement.Key, value) {
			return false
		}
	}
	return true
}
