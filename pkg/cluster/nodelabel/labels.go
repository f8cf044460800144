// Package nodelabel labels PersistentVolumes (PVs) with their node, so that the sidecars of other
// nodes needn't watch them (--node-deployment-pv-label-filter). See docs/design/node-caches.md.
//
// labels.go decides on the labels and the selector, and relabel.go corrects existing PVs.
package nodelabel

import (
	"fmt"
	"hash/crc32"
	"math"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// groupOf returns the value of the label node-group for a node. PVs store it, so it must never change.
func groupOf(node string) string { return groupName(crc32.ChecksumIEEE([]byte(node))) }

func groupName(number uint32) string { return fmt.Sprintf("%02x", number&math.MaxUint8) }

// Selector selects all PVs but those of other groups than the node's. It names the groups to hide,
// because no other kind of selector matches both one value and a missing label.
func Selector(node string) string {
	var others []string
	for number := range uint32(math.MaxUint8 + 1) {
		if group := groupName(number); group != groupOf(node) {
			others = append(others, group)
		}
	}
	return fmt.Sprintf("%s notin (%s)", wellknown.LabelNodeGroup, strings.Join(others, ","))
}

// Labeler labels the PVs that the sidecar of one node provisions.
type Labeler struct {
	Driver string
	Node   string
	// ManagedBy is the value of the managed-by label of the node's CSIStorageCapacity objects.
	ManagedBy string
}

// Labeled returns a copy of a new PV with the labels of the node. A nil Labeler returns pv itself.
// It is called when the PV is saved, so the labels aren't part of an operation's record.
func (l *Labeler) Labeled(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
	if l == nil {
		return pv
	}
	labeled := pv.DeepCopy()
	labeled.Labels = labels.Merge(pv.Labels, l.ownerLabels())
	if group := l.groupFor(pv); group != "" {
		labeled.Labels[wellknown.LabelNodeGroup] = group
	}
	return labeled
}

// ownerLabels returns the labels by which external-provisioner selects the PVs of the node.
func (l *Labeler) ownerLabels() labels.Set {
	return labels.Set{wellknown.LabelDriverName: l.Driver, wellknown.LabelManagedBy: l.ManagedBy}
}

// groupFor returns the node's group if no other node can need pv, and otherwise "". Other nodes need
// a PV that they have created or can reach, because it may share its data with one of theirs.
func (l *Labeler) groupFor(pv *corev1.PersistentVolume) string {
	affinity := pv.Spec.NodeAffinity
	if volume.ProvisionedOn(pv, l.Driver) != l.Node || affinity == nil || affinity.Required == nil {
		return ""
	}

	requiresNode := func(e corev1.NodeSelectorRequirement) bool {
		return e.Operator == corev1.NodeSelectorOpIn && slices.Equal(e.Values, []string{l.Node})
	}
	allowsOthers := func(term corev1.NodeSelectorTerm) bool {
		return !slices.ContainsFunc(term.MatchExpressions, requiresNode)
	}
	if terms := affinity.Required.NodeSelectorTerms; len(terms) == 0 || slices.ContainsFunc(terms, allowsOthers) {
		return ""
	}
	return groupOf(l.Node)
}
