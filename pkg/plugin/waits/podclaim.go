package waits

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
)

// podClaim is a pod together with one of its bound PVCs. Its methods explain why the pod isn't
// working, from the point of view of that PVC.
type podClaim struct {
	*Cluster
	pod   *corev1.Pod
	claim *corev1.PersistentVolumeClaim
	// pv is the PersistentVolume of the PVC, or nil if that is unknown.
	pv *corev1.PersistentVolume
}

func (c *Cluster) newPodClaim(pod *corev1.Pod, claim *corev1.PersistentVolumeClaim) podClaim {
	return podClaim{Cluster: c, pod: pod, claim: claim, pv: c.PVs[claim.Spec.VolumeName]}
}

// briefWait returns why the pod isn't working. A list of many objects shortens a long cause and
// keeps its end, so the most specific part comes last.
func (p podClaim) briefWait() Wait {
	if p.pod.Spec.NodeName != "" {
		return p.waitOnNode()
	}

	schedulerCause := waitForScheduler(p.pod).Cause
	if len(p.pod.Spec.SchedulingGates) > 0 {
		return newWait(Intended, "", schedulerCause)
	}
	if why := p.whyUnreachable(p.pod, p.pv); why != "" {
		w := newWaitf(Transient, ReasonNoNodeForVolume, "pod %s cannot reach the volume, which %s", p.pod.Name, why)
		w.Detail = schedulerCause
		return w
	}
	if blocker := p.describeBlockingClaim(p.pod, p.claim.Name); blocker != "" {
		// The other PVC gets the warning, so this wait needs no attention of its own.
		return newWait(Intended, "", joinClauses(blocker, schedulerCause))
	}

	cause := joinClauses(schedulerCause, p.describeReadWriteOncePodHolder(), p.describeNodeLimit(p.pod, p.pv))
	return newWait(Transient, "", cause)
}

// detailedWait is like briefWait, but is for an answer about a single object, which is not
// shortened, and which the user reads from its beginning.
func (p podClaim) detailedWait() Wait {
	w := p.briefWait()
	if len(p.pod.Spec.SchedulingGates) > 0 {
		// SchedulingNotes quotes the events of all other pods without a node, but skips a gated pod.
		w.Detail = p.withWarnings("")
	}

	holder := p.describeReadWriteOncePodHolder()
	hasNoOtherObstacle := awaitsScheduler(p.pod) && w.Level == Transient && w.Reason == ""
	if holder != "" && hasNoOtherObstacle {
		// The holder comes first, because the scheduler's message is long and doesn't name it.
		w.Cause = joinClauses(holder, waitForScheduler(p.pod).Cause, p.describeNodeLimit(p.pod, p.pv))
	}
	return w
}

// describeBlockingClaim says which of the pod's other PVCs keeps it from being scheduled. It ignores
// the PVC named except, and returns "" if no other PVC is known to be the cause.
func (c *Cluster) describeBlockingClaim(pod *corev1.Pod, except string) string {
	for _, name := range claimNames(pod) {
		if name == except {
			continue
		}
		if problem := c.whyClaimBlocksPod(pod, name); problem != "" {
			return fmt.Sprintf("pod %s also needs PVC %s, ", pod.Name, Quote(name)) + problem
		}
	}
	return ""
}

// whyClaimBlocksPod says, in a relative clause, why the named PVC keeps the pod from being scheduled.
// It returns "" if the PVC doesn't, or if that is unknown.
func (c *Cluster) whyClaimBlocksPod(pod *corev1.Pod, claimName string) string {
	switch claim, isMissing := c.findClaim(pod.Namespace, claimName); {
	case isMissing:
		return "which does not exist"
	case claim == nil:
		return "" // The PVC could not be read.
	case hasNameClash(pod, claim):
		return "which it does not own"
	case claim.DeletionTimestamp != nil:
		return "which is being deleted"
	case !ClaimWaits(claim):
		if why := c.whyUnreachable(pod, c.PVs[claim.Spec.VolumeName]); why != "" {
			return "whose volume " + why
		}
	case !c.mayAwaitPod(claim):
		return "which is not bound"
	}
	return ""
}
