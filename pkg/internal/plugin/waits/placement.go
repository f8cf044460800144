package waits

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// placement returns why no node is selected for a PVC that waits for its first pod. What the
// cluster shows goes into the cause, and doesn't change the level.
func (f ClaimFacts) placement() Wait {
	c := f.Cluster
	w := scheduling(f.Users)
	if w.Reason == reasonNoPod {
		w.Cause = cmp.Or(c.creation(KeyOf(f.Claim)).Cause, clauses(w.Cause, c.misspellings(f.Claim)))
		return w
	}

	i := slices.IndexFunc(f.Pods, func(pod *corev1.Pod) bool {
		return awaitsStart(pod) && podCondition(pod, corev1.PodScheduled).Reason == corev1.PodReasonUnschedulable
	})
	if i < 0 {
		return w
	}

	pod := f.Pods[i]
	obstacle := c.otherClaim(pod, f.Claim.Name)
	if obstacle == "" {
		obstacle, w.LacksSpace = c.classObstacle(pod, f.Claim, f.Class)
	}
	w.Cause = clauses(obstacle, w.Cause)
	return w
}

// classObstacle says why the class, which may be nil, offers no volume on the pod's nodes, or returns "".
func (c *Cluster) classObstacle(pod *corev1.Pod, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) (cause string, lacksSpace bool) {
	if class == nil || c.hasFittingPV(claim) {
		return "", false
	}
	if why := c.excludes(pod, allowedTerms(class)); why != "" {
		return fmt.Sprintf("because of the allowedTopologies of StorageClass %s, it %s", class.Name, why), false
	}
	return c.capacity(pod, claim, class)
}

// mayAwaitPod reports whether an unbound PVC may be waiting for its pod, instead of holding it up.
func (c *Cluster) mayAwaitPod(claim *corev1.PersistentVolumeClaim) bool {
	if volume.SelectedNode(claim) != "" || claim.Spec.VolumeName != "" {
		return false
	}
	if class := c.Classes[volume.ClassName(claim)]; class != nil {
		return provisioning.WaitsForConsumer(class)
	}
	return c.Classes == nil && volume.Provisioner(claim) == ""
}

func allowedTerms(class *storagev1.StorageClass) []corev1.NodeSelectorTerm {
	terms := make([]corev1.NodeSelectorTerm, len(class.AllowedTopologies))
	for i, allowed := range class.AllowedTopologies {
		for _, label := range allowed.MatchLabelExpressions {
			terms[i].MatchExpressions = append(terms[i].MatchExpressions, labelIn(label.Key, label.Values...))
		}
	}
	return terms
}

// capacity says if the published capacity rules out all nodes that the pod selects.
func (c *Cluster) capacity(pod *corev1.Pod, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) (cause string, lacksSpace bool) {
	driver := c.CSIDrivers.seen()[class.Provisioner]
	if driver == nil || !ptr.Deref(driver.Spec.StorageCapacity, false) {
		return "", false
	}
	published, err := c.Capacities.in(metav1.NamespaceAll)
	if err != nil {
		return "", false
	}
	if len(published[class.Name]) == 0 {
		return fmt.Sprintf("no capacity is published for StorageClass %s: check that the sidecar runs with --enable-capacity, "+
			"which the storageCapacity of CSIDriver %s requires", class.Name, driver.Name), false
	}

	nodes, err := c.Nodes.in(metav1.NamespaceAll)
	nodes = filter(nodes, selectedBy(pod))
	request := claim.Spec.Resources.Requests.Storage()
	hasRoom := func(p *storagev1.CSIStorageCapacity) bool {
		if cmp.Or(p.MaximumVolumeSize, p.Capacity, &resource.Quantity{}).Cmp(*request) < 0 {
			return false
		}
		selector, err := metav1.LabelSelectorAsSelector(p.NodeTopology)
		return err == nil && slices.ContainsFunc(nodes, func(node *corev1.Node) bool { return selector.Matches(labels.Set(node.Labels)) })
	}
	if err != nil || len(nodes) == 0 || slices.ContainsFunc(published[class.Name], hasRoom) {
		return "", false
	}
	return fmt.Sprintf("no CSIStorageCapacity of StorageClass %s has room for %s on the nodes that the pod selects", class.Name, request), true
}
