package waits

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// placement returns why no node is selected for a PVC that waits for its first pod. What the
// cluster shows goes into the cause, and doesn't change the level.
func (f ClaimFacts) placement() Wait {
	c := f.Cluster
	w := scheduling(f.Users)
	if w.Reason == reasonNoPod {
		w.Cause = cmp.Or(c.NameClash(f.Claim).Cause, c.creation(KeyOf(f.Claim)).Cause, clauses(w.Cause, c.misspellings(f.Claim)))
		return w
	}
	if cause := c.earlierMount(f.Claim, f.Pods); cause != "" { // Advice to reschedule such a pod could erase its data.
		w.Cause = cause
		return w
	}

	i := slices.IndexFunc(f.Pods, func(pod *corev1.Pod) bool {
		return awaitsStart(pod) && podCondition(pod, corev1.PodScheduled).Reason == corev1.PodReasonUnschedulable
	})
	if i < 0 {
		return w
	}

	pod := f.Pods[i]
	o := obstacle{cause: c.otherClaim(pod, f.Claim.Name)}
	if o.cause == "" {
		o = f.classObstacle(pod)
	}
	w.LacksSpace = o.lacksSpace
	if o.endsWithError { // A shortened cause keeps its end, and the scheduler would only repeat the symptom.
		w.Cause = o.cause
		return w
	}
	w.Cause = clauses(o.cause, w.Cause)
	return w
}

// obstacle is why the scheduler finds no node for a PVC. In the zero value, none is known.
type obstacle struct {
	cause         string
	lacksSpace    bool
	endsWithError bool
}

// classObstacle says why the PVC's class offers no volume on the pod's nodes.
func (f ClaimFacts) classObstacle(pod *corev1.Pod) obstacle {
	if f.Class == nil || f.Cluster.hasFittingPV(f.Claim) {
		return obstacle{}
	}
	if why := f.Cluster.excludes(pod, allowedTerms(f.Class)); why != "" {
		return obstacle{cause: fmt.Sprintf("because of the allowedTopologies of StorageClass %s, it %s", f.Class.Name, why)}
	}
	return f.capacity(pod)
}

// mayAwaitPod reports whether an unbound PVC may be waiting for its pod, instead of holding it up.
func (c *Cluster) mayAwaitPod(claim *corev1.PersistentVolumeClaim) bool {
	if volume.SelectedNode(claim) != "" || claim.Spec.VolumeName != "" {
		return false
	}
	if class := c.Classes[volume.ClassName(claim)]; class != nil {
		return provisioning.WaitsForConsumer(class)
	}
	if c.Classes == nil {
		return volume.Provisioner(claim) == ""
	}
	return c.awaitsPodInHost(claim)
}

// awaitsPodInHost reports whether the PVC of a guest cluster waits for its first pod. Only the host
// has the StorageClasses, so only the events that are copied from there can tell. c may be nil.
func (c *Cluster) awaitsPodInHost(claim *corev1.PersistentVolumeClaim) bool {
	hasNoClasses := c != nil && c.Classes != nil && len(c.Classes) == 0
	return hasNoClasses && claim.Spec.VolumeName == "" && saysWaitsForPod(c.Events[wellknown.KindClaim].seen()[claim.UID])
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
