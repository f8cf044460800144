package explain

import (
	"context"
	"fmt"

	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodedeployment"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// This file has the checks of node deployment, in which every node runs its own sidecar. A node
// serves the claims for which it is the selected node. If a claim has no selected node, the nodes
// may contend for it: each tries to make itself the selected node.

var (
	checkNodeMatches = provisioning.Check{
		Type:      "NodeMatches",
		Statement: "this node serves the PVC, or contends for it",
	}
	checkCapacityAvailable = provisioning.Check{
		Type:      "CapacityAvailable",
		Statement: "this node has the capacity, if it contends for the PVC",
	}
)

// explainNodeDeployment explains what this node's sidecar does for a claim that needs a volume.
func (x *Explainer) explainNodeDeployment(
	ctx context.Context, expl *ClaimExplanation, class *storagev1.StorageClass,
) error {
	decision, accessErr := x.Ownership.Decide(ctx, expl.Claim, class)
	switch decision {
	case nodedeployment.Owned:
		return x.explainPlan(ctx, expl, class, x.Reader.Node, AnswerCreate)
	case nodedeployment.Contend:
		return x.explainContention(ctx, expl, class)
	case nodedeployment.Ignored:
		// Only this decision can come with an accessErr.
	}
	return x.explainIgnoredByNode(expl, accessErr)
}

// explainIgnoredByNode explains why this node leaves a claim alone. accessErr is why the node could
// not access the volume, or nil.
func (x *Explainer) explainIgnoredByNode(expl *ClaimExplanation, accessErr error) error {
	thisNode := x.Reader.Node
	selectedNode := expl.Claim.Annotations[wellknown.AnnSelectedNode]

	var cause string
	switch {
	case selectedNode != "":
		// The claim's progress depends on the sidecar of the other node.
		expl.Status = StatusUnknown
		cause = fmt.Sprintf("the selected node is %q, and this is node %q", selectedNode, thisNode)
	case isReadError(accessErr):
		return fmt.Errorf("check whether node %q can access the volume: %w", thisNode, accessErr)
	case accessErr != nil:
		cause = accessErr.Error()
	default:
		cause = "no node is selected, and nodes do not contend for the PVCs of its StorageClass"
	}

	expl.Answer = AnswerNothing
	expl.failAt(checkNodeMatches.Type, cause)
	return nil
}

// explainContention explains a claim for which the nodes contend.
func (x *Explainer) explainContention(
	ctx context.Context, expl *ClaimExplanation, class *storagev1.StorageClass,
) error {
	err := x.noteSourceLocation(ctx, expl)
	if isReadError(err) {
		return err
	}
	if err != nil {
		expl.failAt(checkNodeMatches.Type, err.Error())
		expl.Answer = AnswerNothing
		return nil
	}

	if !x.Ownership.HasCapacity(ctx, expl.Claim, class) {
		expl.failAt(checkCapacityAvailable.Type, "GetCapacity returns less than the PVC requests")
		expl.Answer = AnswerNothing
		expl.addWideNotef("The node calls GetCapacity again with backoff.")
		return nil
	}

	expl.addNotef("No node is selected. After a delay, this node calls GetCapacity. " +
		"If it has enough capacity and no other node was faster, it makes itself the selected node of the PVC.")
	return x.explainPlan(ctx, expl, class, x.Reader.Node, AnswerContend)
}

// noteSourceLocation adds which node tries first for a claim with a data source. It returns an
// error if the data source cannot be located.
func (x *Explainer) noteSourceLocation(ctx context.Context, expl *ClaimExplanation) error {
	location, err := x.Reader.LocateSource(ctx, expl.Claim)
	if err != nil {
		return err
	}

	switch {
	case location.OutOfReach:
		expl.addNotef("The data source is %s. "+
			"This node tries only after that node has given up the PVC, or has not taken it within %s.",
			location.Where, nodedeployment.SourcePriority)
	case location.Where != "":
		expl.addNotef("The data source is on this node, which tries before all others.")
	}
	return nil
}
