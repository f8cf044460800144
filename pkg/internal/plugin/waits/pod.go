package waits

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// use is a pod with one of its bound PVCs. pv is nil if it is unknown.
type use struct {
	*Cluster
	pod *corev1.Pod
	pvc *corev1.PersistentVolumeClaim
	pv  *corev1.PersistentVolume
}

// wait returns why the pod isn't working.
func (u use) wait() Wait {
	if u.pod.Spec.NodeName != "" {
		return u.onNode()
	}

	w := wait(Transient, "", whyNoNode(u.pod).Cause)
	if len(u.pod.Spec.SchedulingGates) > 0 {
		return wait(Intended, "", w.Cause)
	}
	if why := u.unreachable(u.pod, u.pv); why != "" {
		stuck := waitf(Transient, ReasonNoNodeForVolume, "pod %s cannot reach the volume, which %s", u.pod.Name, why)
		stuck.Detail = w.Cause
		return stuck
	}
	if other := u.otherClaim(u.pod, u.pvc.Name); other != "" { // That PVC gets the warning.
		return wait(Intended, "", clauses(other, w.Cause))
	}

	w.Cause = clauses(w.Cause, u.soleHolder(), u.confinement(u.pod, u.pv))
	return w
}

// fullWait is like wait, for an answer that is read from its beginning. A list shortens a long cause
// and keeps its end.
func (u use) fullWait() Wait {
	w := u.wait()
	if len(u.pod.Spec.SchedulingGates) > 0 { // SchedulingNotes has the events of all other pods without a node.
		w.Detail = u.withWarnings("")
	}

	hasNoOtherObstacle := awaitsScheduler(u.pod) && w.Level == Transient && w.Reason == ""
	if holder := u.soleHolder(); holder != "" && hasNoOtherObstacle { // The scheduler's message is long, and doesn't name that pod.
		w.Cause = clauses(holder, whyNoNode(u.pod).Cause, u.confinement(u.pod, u.pv))
	}
	return w
}

// soleHolder names the other pod that has a ReadWriteOncePod volume, or returns "".
func (u use) soleHolder() string {
	if !slices.Contains(u.pvc.Spec.AccessModes, corev1.ReadWriteOncePod) {
		return ""
	}
	return u.holders("the PVC is ReadWriteOncePod, and is used by pod ")
}

// otherClaim says which PVC other than the named one keeps the pod from being scheduled, if any.
func (c *Cluster) otherClaim(pod *corev1.Pod, own string) string {
	for _, name := range claimNames(pod) {
		if name == own {
			continue
		}

		needs := fmt.Sprintf("pod %s also needs PVC %s, ", pod.Name, Quote(name))
		switch claim, isMissing := c.claim(pod.Namespace, name); {
		case isMissing:
			return needs + "which does not exist"
		case claim == nil:
		case isKeptOutBy(pod, claim):
			return needs + "which it does not own"
		case claim.DeletionTimestamp != nil:
			return needs + "which is being deleted"
		case !ClaimWaits(claim):
			if why := c.unreachable(pod, c.PVs[claim.Spec.VolumeName]); why != "" {
				return needs + "whose volume " + why
			}
		case !c.mayAwaitPod(claim):
			return needs + "which is not bound"
		}
	}
	return ""
}

// holders lists the pods that use the PVC on other nodes after the prefix. Without any, it returns "".
func (u use) holders(prefix string) string {
	var names []string
	for _, pod := range u.Pods.seen().using(u.pvc) {
		if node := pod.Spec.NodeName; node != "" && node != u.pod.Spec.NodeName && !isDone(pod) {
			names = append(names, u.describeHolder(pod))
		}
	}
	if len(names) == 0 {
		return ""
	}
	return prefix + Enumerate(names, ", ")
}

// describeHolder names a pod and its node and, if it is Terminating, what may keep it from ending.
func (c *Cluster) describeHolder(pod *corev1.Pod) string {
	name := pod.Name
	if pod.Spec.NodeName != "" {
		name += " on node " + pod.Spec.NodeName
	}
	switch {
	case pod.DeletionTimestamp != nil:
		return name + " (" + clauses("Terminating", c.lingering(pod)) + ")"
	case workload.HasEnded(pod):
		return name + " (it has finished, so if nobody needs the data, it can be deleted)"
	}
	return name
}

// failingUnmount is only a guess, because the kubelet records no event when an unmount fails.
const failingUnmount = "an unmount may be failing: look for UnmountVolume or UnmapVolume in the kubelet's log there"

// lingering says what may keep a Terminating pod from ending, or returns "".
func (c *Cluster) lingering(pod *corev1.Pod) string {
	fault := c.nodeFault(pod.Spec.NodeName)
	switch {
	case len(pod.Finalizers) > 0:
		return clauses(fault, "finalizers "+Enumerate(pod.Finalizers, ", "))
	case fault == "" && workload.HasEnded(pod) && c.isOverdue(pod):
		return failingUnmount
	}
	return fault
}

// teardownTime is more than a kubelet usually needs to remove a pod whose containers have stopped.
const teardownTime = 15 * time.Second

// isOverdue reports whether the Terminating pod should be gone by now.
func (c *Cluster) isOverdue(pod *corev1.Pod) bool { return c.Now.Sub(stoppedAt(pod)) > teardownTime }

// stoppedAt returns when the containers of a Terminating pod have stopped, or else when they have to.
func stoppedAt(pod *corev1.Pod) time.Time {
	if !workload.HasEnded(pod) {
		return pod.DeletionTimestamp.Time
	}

	// The grace period of a database can last for an hour after its containers have stopped.
	times := []time.Time{deletedAt(pod)}
	for _, status := range containerStatuses(pod) {
		if exit := lastExit(status); exit != nil {
			times = append(times, exit.FinishedAt.Time)
		}
	}
	return slices.MaxFunc(times, time.Time.Compare)
}

// deletedAt returns when the grace period of a Terminating pod began.
func deletedAt(pod *corev1.Pod) time.Time {
	grace := time.Duration(ptr.Deref(pod.DeletionGracePeriodSeconds, 0)) * time.Second
	return pod.DeletionTimestamp.Add(-grace)
}

// isFollowed is like IsTroubled, but leaves out a pod that is stopping normally.
func (c *Cluster) isFollowed(pod *corev1.Pod) bool {
	if pod.DeletionTimestamp == nil {
		return IsTroubled(pod)
	}
	isSlow := c.Now.Sub(waitingSince(pod)) >= patience // A grace period can last for hours.
	isStuck := isSlow || c.isOverdue(pod) || c.nodeFault(pod.Spec.NodeName) != ""
	return isStuck && pod.Spec.NodeName != ""
}

// waitingSince returns when the pod's present trouble began.
func waitingSince(pod *corev1.Pod) time.Time {
	switch {
	case pod.DeletionTimestamp == nil:
	case workload.HasEnded(pod):
		return stoppedAt(pod)
	default:
		return deletedAt(pod)
	}

	condition := corev1.PodReady
	if awaitsStart(pod) {
		condition = corev1.PodScheduled
	}
	return cmp.Or(podCondition(pod, condition).LastTransitionTime.Time, pod.CreationTimestamp.Time)
}

// podCondition returns the condition of that type, or the zero value.
func podCondition(pod *corev1.Pod, conditionType corev1.PodConditionType) corev1.PodCondition {
	for _, condition := range pod.Status.Conditions {
		if condition.Type == conditionType {
			return condition
		}
	}
	return corev1.PodCondition{}
}
