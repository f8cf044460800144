package nodecleanup

import (
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// names are the provisioner names by which the cleanup recognizes the driver's PVCs and PVs.
type names struct {
	driver string
	// inTree is the in-tree plugin that the driver replaces, if there is one.
	inTree string
}

// selectedNode returns the selected node of a claim that waits for a volume of the driver, or else "".
func selectedNode(claim *corev1.PersistentVolumeClaim, n names) string {
	if claim.Spec.VolumeName != "" || claim.DeletionTimestamp != nil || !volume.OwnedClaim(claim, n.driver, n.inTree) {
		return ""
	}
	return claim.Annotations[wellknown.AnnSelectedNode]
}

// nodeState says whether a node can serve a claim or PersistentVolume.
type nodeState int

const (
	// serving means that the Node exists and its CSINode has the driver, or that a read has failed.
	serving nodeState = iota
	// driverless means that the Node exists and its CSINode does not have the driver.
	driverless
	// gone means that the Node does not exist.
	gone
)

// awaitsDeletionOnNode reports whether a volume of the driver is to be deleted and has a node
// affinity. Only the sidecars on the nodes that the affinity selects can delete such a volume.
func awaitsDeletionOnNode(pv *corev1.PersistentVolume, n names) bool {
	return volume.Owned(pv, n.driver, n.inTree) && volume.ShouldDelete(pv) && len(affinityTerms(pv)) > 0
}

func affinityTerms(pv *corev1.PersistentVolume) []corev1.NodeSelectorTerm {
	if pv.Spec.NodeAffinity == nil || pv.Spec.NodeAffinity.Required == nil {
		return nil
	}
	return pv.Spec.NodeAffinity.Required.NodeSelectorTerms
}

// nodeQuery has the selectors for a list of Nodes.
type nodeQuery struct {
	labels string
	fields string
}

// queriesFor returns the queries that find the nodes of a volume. There is one for each term of its
// node affinity, and one for the node that provisioned it, if that node is known. It returns an error
// if the affinity cannot be expressed as selectors.
func queriesFor(pv *corev1.PersistentVolume, driver string) ([]nodeQuery, error) {
	var queries []nodeQuery
	for i, term := range affinityTerms(pv) {
		q, err := queryFor(term)
		if err != nil {
			return nil, fmt.Errorf("term %d of the node affinity: %w", i, err)
		}
		queries = append(queries, q)
	}

	// The node that provisioned the volume may still exist, but have lost its topology labels.
	if node := volume.ProvisionedOn(pv, driver); node != "" {
		queries = append(queries, nodeQuery{fields: fields.OneTermEqualSelector(metav1.ObjectNameField, node).String()})
	}
	return queries, nil
}

var operators = map[corev1.NodeSelectorOperator]selection.Operator{
	corev1.NodeSelectorOpIn:           selection.In,
	corev1.NodeSelectorOpNotIn:        selection.NotIn,
	corev1.NodeSelectorOpExists:       selection.Exists,
	corev1.NodeSelectorOpDoesNotExist: selection.DoesNotExist,
	corev1.NodeSelectorOpGt:           selection.GreaterThan,
	corev1.NodeSelectorOpLt:           selection.LessThan,
}

// queryFor converts one term of a node affinity to the selectors of a list request.
func queryFor(term corev1.NodeSelectorTerm) (nodeQuery, error) {
	if len(term.MatchExpressions)+len(term.MatchFields) == 0 {
		return nodeQuery{}, errors.New("it is empty and matches no node")
	}

	selector := labels.NewSelector()
	for _, e := range term.MatchExpressions {
		operator, ok := operators[e.Operator]
		if !ok {
			return nodeQuery{}, fmt.Errorf("unknown operator %q", e.Operator)
		}
		requirement, err := labels.NewRequirement(e.Key, operator, e.Values)
		if err != nil {
			return nodeQuery{}, err
		}
		selector = selector.Add(*requirement)
	}

	var nameSelectors []fields.Selector
	for _, f := range term.MatchFields {
		if f.Key != metav1.ObjectNameField || f.Operator != corev1.NodeSelectorOpIn || len(f.Values) != 1 {
			return nodeQuery{}, fmt.Errorf("field %q with operator %q and %d values", f.Key, f.Operator, len(f.Values))
		}
		nameSelectors = append(nameSelectors, fields.OneTermEqualSelector(f.Key, f.Values[0]))
	}
	return nodeQuery{labels: selector.String(), fields: fields.AndSelectors(nameSelectors...).String()}, nil
}
