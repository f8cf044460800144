package waits

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file explains why the scheduler has selected no node for a PVC whose StorageClass has the
// binding mode WaitForFirstConsumer.

const (
	reasonNoPod           = "NoPod"
	reasonPodNotScheduled = "PodNotScheduled"
)

// waitForNodeSelection returns why no node is selected for a PVC that is waiting for its first pod.
// The state of the pods determines the level. Other objects only make the cause more specific.
func (f ClaimFacts) waitForNodeSelection() Wait {
	w := waitForFirstConsumer(f.Users)
	if w.Reason == reasonNoPod {
		w.Cause = f.Cluster.explainMissingPod(f.Claim, w.Cause)
		return w
	}
	if warning := f.Cluster.describeEarlierMount(f.Claim, f.Pods); warning != "" {
		// The usual advice to reschedule the pod could erase the data that it still uses.
		w.Cause = warning
		return w
	}

	i := slices.IndexFunc(f.Pods, isUnschedulable)
	if i < 0 {
		return w
	}
	pod := f.Pods[i]
	found := obstacle{cause: f.Cluster.describeBlockingClaim(pod, f.Claim.Name)}
	if found.cause == "" {
		found = f.classObstacle(pod)
	}

	w.LacksSpace = found.lacksSpace
	if found.endsWithError {
		// A shortened cause keeps its end, so nothing may follow the error. The scheduler's message
		// would only repeat the symptom.
		w.Cause = found.cause
	} else {
		w.Cause = joinClauses(found.cause, w.Cause)
	}
	return w
}

// explainMissingPod returns the most specific cause for a PVC that no pod uses.
func (c *Cluster) explainMissingPod(claim *corev1.PersistentVolumeClaim, generalCause string) string {
	nameClash := c.NameClash(claim).Cause
	notCreated := c.waitForWorkloads(KeyOf(claim)).Cause
	withTypos := joinClauses(generalCause, c.describeMisspellings(claim))
	return cmp.Or(nameClash, notCreated, withTypos)
}

func isUnschedulable(pod *corev1.Pod) bool {
	return awaitsStart(pod) && podCondition(pod, corev1.PodScheduled).Reason == corev1.PodReasonUnschedulable
}

// waitForFirstConsumer returns why no node is selected for a PVC, judging only by its pods.
func waitForFirstConsumer(users Users) Wait {
	var podWaits []Wait
	for _, pod := range users.Pods {
		if !workload.HasEnded(pod) {
			podWaits = append(podWaits, waitForScheduler(pod).notBefore(pod.CreationTimestamp.Time))
		}
	}

	switch {
	case len(podWaits) > 0:
		return mergeWaits(podWaits)
	case users.PodsErr != nil:
		return newWait(Intended, ReasonUnknown,
			"its StorageClass waits for the first pod: "+Unreadable("list pods", users.PodsErr))
	}
	return newWait(Intended, reasonNoPod, "no pod uses the PVC, and its StorageClass waits for the first pod")
}

// waitForScheduler returns why the scheduler has selected no node for the PVCs of a pod.
func waitForScheduler(pod *corev1.Pod) Wait {
	if pod.Spec.NodeName != "" {
		return newWait(Blocked, reasonPodNotScheduled, describeSkippedVolumeBinding(pod))
	}
	condition := podCondition(pod, corev1.PodScheduled)
	if condition.Status != corev1.ConditionFalse {
		return newWaitf(Transient, reasonPodNotScheduled,
			"pod %s is waiting for scheduler %q", pod.Name, Quote(pod.Spec.SchedulerName))
	}

	level := Transient // An autoscaler may add a node, or another pod may end.
	if condition.Reason == corev1.PodReasonSchedulingGated {
		level = Intended
	}
	w := newWaitf(level, reasonPodNotScheduled, "pod %s cannot be scheduled: %s", pod.Name, Quote(condition.Message))
	for _, gate := range pod.Spec.SchedulingGates {
		w.Cause += " (" + gate.Name + ")"
	}
	return w.notBefore(condition.LastTransitionTime.Time)
}

// describeSkippedVolumeBinding says why a pod has a node although none is selected for its PVC.
// kube-scheduler binds a pod only after its volumes, so either another scheduler or none was
// involved.
func describeSkippedVolumeBinding(pod *corev1.Pod) string {
	if scheduler := pod.Spec.SchedulerName; scheduler != "" && scheduler != corev1.DefaultSchedulerName {
		return fmt.Sprintf("scheduler %q has bound pod %s to node %s without selecting a node for the PVC: "+
			"enable volume binding in that scheduler or use the default one, and recreate the pod",
			Quote(scheduler), pod.Name, pod.Spec.NodeName)
	}
	return fmt.Sprintf("pod %s bypasses the scheduler with spec.nodeName, so no node is ever selected for the PVC: "+
		"use a nodeSelector for %s instead", pod.Name, corev1.LabelHostname)
}

// obstacle is why the scheduler finds no node for a PVC. The zero value means that none is known.
type obstacle struct {
	cause string
	// lacksSpace means that the published capacity is too small for the PVC.
	lacksSpace bool
	// endsWithError means that cause ends with an error that is quoted from the sidecar.
	endsWithError bool
}

// classObstacle returns why the PVC's StorageClass offers no volume on the nodes that the pod
// selects.
func (f ClaimFacts) classObstacle(pod *corev1.Pod) obstacle {
	if f.Class == nil || f.Cluster.hasFittingPV(f.Claim) {
		return obstacle{}
	}
	if why := f.Cluster.whyNoNodeMatches(pod, allowedTopologyTerms(f.Class)); why != "" {
		cause := fmt.Sprintf("because of the allowedTopologies of StorageClass %s, it %s", f.Class.Name, why)
		return obstacle{cause: cause}
	}
	return f.capacityObstacle(pod)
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
		// The binding mode is unknown, but a PVC that a provisioner has been asked to serve needs
		// no pod.
		return volume.Provisioner(claim) == ""
	}
	return c.awaitsPodInHostCluster(claim)
}

// awaitsPodInHostCluster reports whether a PVC of a virtual cluster, such as a vcluster, is waiting
// for its first pod. Only the host cluster has the StorageClasses, so the answer comes from the
// events that are copied from there. c may be nil.
func (c *Cluster) awaitsPodInHostCluster(claim *corev1.PersistentVolumeClaim) bool {
	hasNoClasses := c != nil && c.Classes != nil && len(c.Classes) == 0
	if !hasNoClasses || claim.Spec.VolumeName != "" {
		return false
	}
	return eventsShowWaitForPod(c.Events[wellknown.KindClaim].bestEffort()[claim.UID])
}
