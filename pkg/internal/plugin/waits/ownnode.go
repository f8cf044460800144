package waits

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/nodelocal"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// The reasons of a deletion in node deployment whose node no longer exists, with and without the cleanup.
const (
	ReasonNodeCleanup = "NodeCleanup"
	reasonNodeGone    = "NodeGone"
)

// DeleterOf returns the state of the sidecar that has to delete the volume. health returns that of
// one node's sidecar, or of the best one for "".
func (c *Cluster) DeleterOf(pv *corev1.PersistentVolume, workloads []*locate.Deployed, health func(node string) locate.Health) locate.Health {
	perNode := filter(workloads, (*locate.Deployed).PerNode)
	if len(perNode) == 0 || len(affinityOf(pv)) == 0 || !volume.ShouldDelete(pv) {
		return health("")
	}

	// A pod on the volume's own node settles the question without a list of all nodes.
	own := cmp.Or(nodelocal.ProvisionedOn(pv, locate.VolumeDriver(pv)), undo.PossibleNode(pv))
	h := health(own)
	isOnlyPod := own == undo.PossibleNode(pv) && h.Reason != locate.ReasonPodDown
	if h.State != locate.Down || isOnlyPod {
		return h
	}
	if best := health(""); best.State == locate.Down {
		return best
	}

	nodes, err := c.Nodes.in(metav1.NamespaceAll)
	if err != nil {
		return locate.Health{State: locate.Unknown, Cause: clauses(h.Cause, "other nodes are unknown: "+Unreadable("list nodes", err))}
	}
	// Every node that can reach the volume deletes it, and so does its creator without the labels.
	able := slices.Concat(matching(nodes, affinityOf(pv)), filter(nodes, func(n *corev1.Node) bool { return n.Name == own }))
	if len(able) == 0 {
		cleansUp := slices.ContainsFunc(perNode, func(d *locate.Deployed) bool { return d.Options.Node.Cleanup })
		return withoutNode(pv, cleansUp)
	}
	working := slices.IndexFunc(able, func(n *corev1.Node) bool { return health(n.Name).State != locate.Down })
	return health(able[max(0, working)].Name)
}

func withoutNode(pv *corev1.PersistentVolume, cleansUp bool) locate.Health {
	cause := "its node (" + describeTerms(affinityOf(pv)) + ") no longer exists"
	if cleansUp {
		cause += ": the PersistentVolume will be removed about five minutes after the node, without deleting the data; " +
			"if it stays, read the log of the sidecar that holds the cleanup Lease"
		return locate.Health{State: locate.Down, Reason: ReasonNodeCleanup, Cause: cause}
	}
	cause += ", and no other node can delete the volume: bring it back, which erases the data, " +
		"or, only if the storage disappears with its node, let --node-deployment-cleanup remove the PersistentVolume " +
		"(external-provisioner lacks that flag)"
	return locate.Health{State: locate.Down, Reason: reasonNodeGone, Cause: cause}
}
