package check

// This file reads the facts about topology: on which nodes and with which topology keys the driver
// is registered, and whether a driver with unknown capabilities works without topology.

import (
	"context"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// readNodes counts the nodes on which the driver is registered, and finds out whether any Node has
// the driver's topology keys as labels.
func (f *ClusterFacts) readNodes(ctx context.Context, client kubernetes.Interface, settings Settings) (err error) {
	var onNodes map[string]locate.Registration
	if settings.inventory != nil {
		onNodes = settings.inventory.OnNodes
	} else if onNodes, err = locate.ReadRegistrations(ctx, client); err != nil {
		return err
	}
	f.Nodes = onNodes[settings.Driver].Nodes
	selectors := onNodes[settings.Driver].KeySets
	f.noTopologyKeys = f.Nodes > 0 && len(selectors) == 0

	for selector := range selectors {
		labeled, err := client.CoreV1().Nodes().List(ctx, metav1.ListOptions{LabelSelector: selector, Limit: 1})
		if err != nil {
			return err
		}
		if len(labeled.Items) > 0 {
			return nil // One labeled Node is enough.
		}
	}
	f.missingNodeLabels = strings.Join(sets.List(selectors), " or ")
	return nil
}

// readTopologyEvidence looks for proof that the driver works without topology. Proof is needed only
// if the driver's capabilities are unknown and no node has registered topology keys.
func (f *ClusterFacts) readTopologyEvidence(ctx context.Context, client kubernetes.Interface, settings Settings) {
	nodesLackTopology := f.Nodes == 0 || f.noTopologyKeys
	if !settings.CapabilitiesUnknown || !nodesLackTopology {
		return
	}

	if settings.leaderSeesNoTopology(*f) {
		f.worksWithoutTopology = true
		return
	}

	hasPods := settings.deployed != nil && len(settings.deployed.Pods) > 0
	if hasPods && !settings.argsOverridden {
		f.worksWithoutTopology = f.findVolumeWithoutTopology(ctx, client, settings)
	}
}

// leaderSeesNoTopology reports whether a pod of the workload is the leader, and has recorded in the
// Lease that its driver has no topology. Right after a migration, that is the only proof, because
// the new pods have not provisioned anything yet.
func (s Settings) leaderSeesNoTopology(facts ClusterFacts) bool {
	if s.deployed == nil || facts.Lease == nil {
		return false
	}

	leadership := s.leadership(facts)
	workloadLeads := len(s.deployed.Leaders(leadership)) > 0
	// The annotation names its writer, so one that an earlier leader has left doesn't count.
	return workloadLeads && facts.Lease.Annotations[wellknown.AnnNoTopology] == leadership.Holder
}

// findVolumeWithoutTopology reports whether the workload's current pods have provisioned a volume
// without node affinity, in a class for which a driver with topology would have set one. The
// workload must have at least one pod.
func (f *ClusterFacts) findVolumeWithoutTopology(ctx context.Context, client kubernetes.Interface, settings Settings) bool {
	topologyClasses := sets.New[string]()
	for _, class := range classesOf(settings.Driver, f.Classes) {
		if settings.needsNodeTopology(&class) {
			topologyClasses.Insert(class.Name)
		}
	}
	if len(topologyClasses) == 0 {
		return false
	}

	// A volume that is older than the pods proves nothing, because an upgrade of the driver or the
	// sidecar can switch topology on.
	oldestPod := slices.MinFunc(settings.deployed.Pods, func(a, b *corev1.Pod) int {
		return a.CreationTimestamp.Compare(b.CreationTimestamp.Time)
	})

	for pv, err := range cluster.Items[corev1.PersistentVolume](ctx, client.CoreV1().PersistentVolumes().List) {
		if err != nil {
			return false // Without proof, the verdict stays unknown.
		}
		isFromDriver := shield.Provisioner(pv) == settings.Driver
		isFromCurrentPods := isFromDriver && !pv.CreationTimestamp.Before(&oldestPod.CreationTimestamp)
		if isFromCurrentPods && topologyClasses.Has(pv.Spec.StorageClassName) && pv.Spec.NodeAffinity == nil {
			return true
		}
	}
	return false
}
