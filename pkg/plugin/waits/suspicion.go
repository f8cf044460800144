package waits

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file chooses which of an application's PVCs to explain, by ranking them.

// suspicion is how likely a PVC is to hold up its application. It only selects the PVC to explain,
// and never decides whether anything counts as stuck.
type suspicion int

// The ranks, from the least to the most suspicious.
const (
	// rankHealthy means that nothing is wrong with the PVC or its pods.
	rankHealthy suspicion = iota
	// rankNotNeededYet means that the PVC is missing or unbound, but no pod is known to need it yet.
	rankNotNeededYet
	// rankNotMounted means that pods list the PVC, but none of their containers mounts it.
	rankNotMounted
	// rankPodTroubled means that a pod of the PVC isn't working, but nothing points to this PVC.
	rankPodTroubled
	// rankHasFinding means that the PVC is bound but has a problem of its own, such as a pending
	// expansion or data that is in danger.
	rankHasFinding
	// rankLimitsNodes means that a pod has no node, and this volume limits the choice.
	rankLimitsNodes
	// rankAwaitsNode means that the PVC is waiting for the scheduler to select a node.
	rankAwaitsNode
	// rankNamedByWarning means that a current Warning of a pod names the PVC's volume.
	rankNamedByWarning
	// rankNotBound means that the PVC is unbound although it isn't waiting for a pod.
	rankNotBound
	// rankKnownCause means that this PVC has a specific problem that can hold up its pods.
	rankKnownCause
)

// Choose returns the name of the PVC that most likely holds up the application, which must have at
// least one PVC. Call AskAbout first.
func (c *Cluster) Choose(a Application) string {
	names := a.Claims()
	ranks := map[string]suspicion{}
	for _, name := range names {
		ranks[name] = c.rankClaim(types.NamespacedName{Namespace: a.Object.GetNamespace(), Name: name})
	}
	return slices.MaxFunc(names, func(x, y string) int { return cmp.Compare(ranks[x], ranks[y]) })
}

// rankClaim ranks one PVC of the application. The PVC need not exist.
func (c *Cluster) rankClaim(key types.NamespacedName) suspicion {
	pods := lists.Filter(c.troubledAppPods, func(pod *corev1.Pod) bool {
		return slices.Contains(claimNames(pod), key.Name)
	})
	claim, _ := c.findClaim(key.Namespace, key.Name)

	switch {
	case claim == nil && c.OfMissing(key).Level > Intended:
		return rankKnownCause
	case claim == nil:
		return rankNotNeededYet
	case slices.ContainsFunc(pods, func(pod *corev1.Pod) bool { return hasNameClash(pod, claim) }):
		return rankKnownCause
	case ClaimWaits(claim):
		return c.rankWaitingClaim(claim, pods)
	}
	return c.rankBoundClaim(claim, pods)
}

// rankWaitingClaim ranks a PVC that is unbound or is being deleted. pods are its troubled pods.
func (c *Cluster) rankWaitingClaim(claim *corev1.PersistentVolumeClaim, pods []*corev1.Pod) suspicion {
	class := c.Classes[volume.ClassName(claim)]
	facts := ClaimFacts{
		Claim:  claim,
		Class:  class,
		Events: c.Events[wellknown.KindClaim].bestEffort()[claim.UID],
	}

	switch {
	case claim.DeletionTimestamp != nil, facts.LastFailure().OfAttempt():
		return rankKnownCause
	case isStaticClass(class) && !c.hasFittingPV(claim):
		return rankKnownCause
	case !c.mayAwaitPod(claim):
		return rankNotBound
	case len(pods) == 0:
		return rankNotNeededYet
	}

	facts.Cluster = c
	if facts.classObstacle(pods[0]).cause != "" {
		return rankKnownCause
	}
	return rankAwaitsNode
}

// rankBoundClaim ranks a bound PVC by its own problems, and by those of its troubled pods.
func (c *Cluster) rankBoundClaim(claim *corev1.PersistentVolumeClaim, pods []*corev1.Pod) suspicion {
	rank := rankHealthy
	if len(c.OfUnmounted(claim)) > 0 {
		rank = rankNotMounted
	}
	if c.hasOwnProblem(claim) {
		rank = rankHasFinding
	}
	for _, pod := range pods {
		rank = max(rank, c.newPodClaim(pod, claim).rank())
	}
	return rank
}

// hasOwnProblem reports whether a bound PVC needs attention even if all its pods are working.
func (c *Cluster) hasOwnProblem(claim *corev1.PersistentVolumeClaim) bool {
	isDataInDanger := IsDeletedInUse(c.PVs[claim.Spec.VolumeName]) || len(c.OfEarlierMount(claim)) > 0
	if isDataInDanger {
		return true
	}
	findings := c.findingsOfBound(claim, nil, podClaim.briefWait)
	return slices.ContainsFunc(findings, func(f Finding) bool { return f.Level > Intended })
}

// rank returns how likely the PVC is to be the reason why the pod isn't working.
func (p podClaim) rank() suspicion {
	isScheduled := p.pod.Spec.NodeName != ""
	switch {
	case isScheduled && p.areVolumesMounted(p.pod):
		return rankPodTroubled // The pod's problem comes after its volumes.
	case p.whyUnreachable(p.pod, p.pv) != "":
		return rankKnownCause
	case isScheduled && p.describeVolumeProblem() != "":
		return rankKnownCause
	case p.describeReadWriteOncePodHolder() != "":
		return rankKnownCause
	case len(eventsMentioning(p.currentWarnings(p.pod), p.claim.Spec.VolumeName)) > 0:
		return rankNamedByWarning
	case !isScheduled && len(affinityOf(p.pv)) > 0:
		return rankLimitsNodes
	}
	return rankPodTroubled
}
