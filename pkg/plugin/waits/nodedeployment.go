package waits

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file finds the sidecar that has to delete a volume in node deployment, where each node runs
// its own sidecar and serves only the volumes that it can reach.

// The reasons of a deletion whose node no longer exists.
const (
	// ReasonNodeCleanup means that --node-deployment-cleanup will remove the PersistentVolume.
	ReasonNodeCleanup = "NodeCleanup"
	// reasonNodeGone means that the PersistentVolume stays until somebody acts.
	reasonNodeGone = "NodeGone"
)

// DeleterOf returns the state of the sidecar that has to delete the volume. workloads are those that
// run the driver's sidecar. health returns the state of the sidecar on the given node, or that of
// the healthiest sidecar if node is empty.
func (c *Cluster) DeleterOf(
	pv *corev1.PersistentVolume,
	workloads []*locate.Deployed,
	health func(node string) locate.Health,
) locate.Health {
	const anyNode = ""
	perNode := lists.Filter(workloads, (*locate.Deployed).PerNode)
	if len(perNode) == 0 || len(affinityOf(pv)) == 0 || !volume.ShouldDelete(pv) {
		return health(anyNode)
	}

	// A pod on the volume's own node usually settles the question without a list of all nodes. Even
	// a sidecar that is down does so, if the volume's affinity allows no other node and the reason
	// is not ReasonPodDown.
	nodeInAffinity := undo.PossibleNode(pv)
	ownNode := cmp.Or(volume.ProvisionedOn(pv, locate.VolumeDriver(pv)), nodeInAffinity)
	ownHealth := health(ownNode)
	isOnlyCandidate := ownNode == nodeInAffinity && ownHealth.Reason != locate.ReasonPodDown
	if ownHealth.State != locate.Down || isOnlyCandidate {
		return ownHealth
	}
	if best := health(anyNode); best.State == locate.Down {
		return best // The sidecars of all nodes are down.
	}

	nodes, err := c.Nodes.get(metav1.NamespaceAll)
	if err != nil {
		cause := joinClauses(ownHealth.Cause, "other nodes are unknown: "+Unreadable("list nodes", err))
		return locate.Health{State: locate.Unknown, Cause: cause}
	}
	candidates := nodesThatCanDelete(pv, ownNode, nodes)
	if len(candidates) == 0 {
		return healthWithoutNode(pv, perNode)
	}

	chosen := candidates[0]
	for _, node := range candidates {
		if health(node.Name).State != locate.Down {
			chosen = node
			break
		}
	}
	return health(chosen.Name)
}

// nodesThatCanDelete returns every node that can reach the volume, followed by ownNode if that still
// exists. The node that created a volume deletes it even after losing the labels in its affinity.
func nodesThatCanDelete(pv *corev1.PersistentVolume, ownNode string, nodes []*corev1.Node) []*corev1.Node {
	own := lists.Filter(nodes, func(node *corev1.Node) bool { return node.Name == ownNode })
	return slices.Concat(nodesMatching(nodes, affinityOf(pv)), own)
}

// healthWithoutNode returns the result of DeleterOf if no existing node can delete the volume.
func healthWithoutNode(pv *corev1.PersistentVolume, perNode []*locate.Deployed) locate.Health {
	cause := "its node (" + describeTerms(affinityOf(pv)) + ") no longer exists"

	hasCleanup := slices.ContainsFunc(perNode, func(d *locate.Deployed) bool { return d.Options.Node.Cleanup })
	if hasCleanup {
		cause += ": the PersistentVolume will be removed about five minutes after the node, " +
			"without deleting the data; if it stays, read the log of the sidecar that holds the cleanup Lease"
		return locate.Health{State: locate.Down, Reason: ReasonNodeCleanup, Cause: cause}
	}

	cause += ", and no other node can delete the volume: bring it back, which erases the data, " +
		"or, only if the storage disappears with its node, let --node-deployment-cleanup remove the PersistentVolume " +
		"(external-provisioner lacks that flag)"
	return locate.Health{State: locate.Down, Reason: reasonNodeGone, Cause: cause}
}
