package undo

import (
	"regexp"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/remedy"
)

// A PersistentVolume doesn't say whether it is local, so the keys of its node affinity have to tell.
// A zone without nodes isn't lost, because an autoscaler may add one.
var (
	nodeKey = regexp.MustCompile(`(?i)(^|[/._-])(node|host)[_-]?(name|id)?$`)
	zoneKey = regexp.MustCompile(`(?i)(zone|region)$`)
)

// NodeCheck reports whether a label stands for a single node that no longer exists. If it is nil,
// the nodes are unknown.
type NodeCheck func(key, value string) bool

// Among returns the NodeCheck for a cluster that has exactly these nodes.
func Among(nodes []*corev1.Node) NodeCheck {
	names := sets.New[string]()
	labels := sets.New[string]()
	keysWithNames := sets.New[string]()
	for _, node := range nodes {
		names.Insert(node.Name)
		for key, value := range node.Labels {
			labels.Insert(key + "=" + value)
			if value == node.Name {
				keysWithNames.Insert(key)
			}
		}
	}

	return func(key, value string) bool {
		// A node that has just returned lacks its label until the driver has registered there.
		exists := names.Has(value) || labels.Has(key+"="+value)
		namesNode := keysWithNames.Has(key) || nodeKey.MatchString(key)
		return namesNode && !exists
	}
}

// MayBeLocal reports whether Loss depends on the nodes, so that they are worth reading.
func MayBeLocal(pv *corev1.PersistentVolume) bool { return PossibleNode(pv) != "" }

// PossibleNode returns what may be the name of a node in the volume's node affinity, or "".
func PossibleNode(pv *corev1.PersistentVolume) string {
	return NodeCheck(func(_, _ string) bool { return true }).lostNodes(pv)
}

// Loss says that the volume is local to a node that no longer exists, or returns "".
func (isGone NodeCheck) Loss(pv *corev1.PersistentVolume) string {
	return isGone.describe(pv, "no longer exists, so no pod can use it, and its data may be gone")
}

// Caution returns a sentence to put before an event that advises undelete, or "". It is less certain
// than Loss, because the sidecar's cache knows only the nodes on which the driver is registered.
func Caution(pv *corev1.PersistentVolume, unreachable func([]*csi.Topology) bool) string {
	var isGone NodeCheck = func(key, value string) bool {
		return nodeKey.MatchString(key) && unreachable([]*csi.Topology{{Segments: map[string]string{key: value}}})
	}
	return isGone.describe(pv, "no longer exists or doesn't run the driver, so its data may be gone. ")
}

// IfNodeReturns says how to go on after a Loss, without a final period.
func IfNodeReturns(pv *corev1.PersistentVolume) string {
	const advice = "Run undelete only if the node returns with its disk"
	if pv.DeletionTimestamp != nil || pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain {
		return advice
	}
	return advice + ". To keep the PersistentVolume until then, run: " + hint.Command(remedy.Retain(pv.Name))
}

func (isGone NodeCheck) describe(pv *corev1.PersistentVolume, state string) string {
	nodes := isGone.lostNodes(pv)
	if nodes == "" {
		return ""
	}
	return "PersistentVolume " + pv.Name + " is local to node " + hint.Plain(nodes) + ", which " + state
}

// lostNodes names the nodes that have the volume if all of them are gone, and otherwise returns "".
func (isGone NodeCheck) lostNodes(pv *corev1.PersistentVolume) string {
	if isGone == nil || pv.Spec.NodeAffinity == nil || pv.Spec.NodeAffinity.Required == nil {
		return ""
	}

	var lost []string
	for _, term := range pv.Spec.NodeAffinity.Required.NodeSelectorTerms {
		i := slices.IndexFunc(term.MatchExpressions, func(r corev1.NodeSelectorRequirement) bool {
			remains := func(value string) bool { return !isGone(r.Key, value) }
			return r.Operator == corev1.NodeSelectorOpIn && !zoneKey.MatchString(r.Key) && !slices.ContainsFunc(r.Values, remains)
		})
		if i < 0 {
			return ""
		}
		lost = append(lost, term.MatchExpressions[i].Values...)
	}
	return strings.Join(lost, " or ")
}
