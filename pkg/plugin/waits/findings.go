package waits

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
)

// The reasons of the findings that can count as stuck. They follow from the state of objects alone.
// All other findings may rest on the wording of another component, so they are at most warnings.
const (
	ReasonNoNodeForVolume      = "NoNodeForVolume"
	ReasonNamespaceTerminating = "NamespaceTerminating"
)

// Finding is a problem of a PVC that provisioning can't solve, such as a pod that cannot mount the
// volume. Most findings have no Reason.
type Finding struct {
	Wait
	// Claim names the PVC, which need not exist.
	Claim types.NamespacedName
	// Pod is the pod that isn't working, or nil if the finding is about something else.
	Pod *corev1.Pod
}

// Names returns the names of the finding's own objects, for Pattern to ignore.
func (f Finding) Names() []string {
	if f.Pod == nil {
		return []string{f.Claim.Namespace, f.Claim.Name}
	}
	return append(claimNames(f.Pod), f.Claim.Namespace, f.Pod.Name)
}

// OfBound returns what is wrong although the PVC is bound, with the most important finding first.
// An error means that the PVC's pods are unknown.
func (c *Cluster) OfBound(claim *corev1.PersistentVolumeClaim) ([]Finding, error) {
	troubled, err := c.TroubledPods.get(claim.Namespace)
	appPods := lists.Filter(c.troubledAppPods, func(pod *corev1.Pod) bool { return Uses(pod, claim) })
	otherPods := lists.Filter(troubled.using(claim), func(pod *corev1.Pod) bool {
		return c.isWorthReporting(pod) && !c.isTroubledAppPod(pod)
	})
	findings := c.findingsOfBound(claim, slices.Concat(appPods, otherPods), podClaim.detailedWait)

	// A pod of the application that the user has asked about comes first, however harmless its
	// problem.
	isAboutApp := func(f Finding) bool { return f.Pod != nil && c.isTroubledAppPod(f.Pod) }
	if i := slices.IndexFunc(findings, isAboutApp); i > 0 {
		findings[0], findings[i] = findings[i], findings[0]
	}

	if pv := c.PVs[claim.Spec.VolumeName]; IsDeletedInUse(pv) {
		cause := "its PersistentVolume " + pv.Name + " " + describeDeletedInUse(pv)
		findings = append(findings, Finding{Wait: newWait(Intended, "", cause), Claim: KeyOf(claim)})
	}
	return findings, err
}

// findingsOfBound returns the sorted findings about a bound PVC and the given pods. explainPod says
// why one of the pods isn't working.
func (c *Cluster) findingsOfBound(
	claim *corev1.PersistentVolumeClaim,
	troubledPods []*corev1.Pod,
	explainPod func(podClaim) Wait,
) []Finding {
	key := KeyOf(claim)
	if w := c.waitForNamespaceDeletion(claim); w.Cause != "" {
		return []Finding{{Wait: w, Claim: key}}
	}

	var findings []Finding
	for _, pod := range troubledPods {
		w := explainPod(c.newPodClaim(pod, claim))
		w.Since = waitingSince(pod)
		findings = append(findings, Finding{Wait: w, Claim: key, Pod: pod})
	}
	for _, w := range []Wait{c.NameClash(claim), c.waitForExpansion(claim), waitForModification(claim)} {
		if w.Cause != "" {
			findings = append(findings, Finding{Wait: w, Claim: key})
		}
	}
	if w := c.waitForWorkloads(key); w.Level > Intended {
		findings = append(findings, Finding{Wait: w, Claim: key})
	}

	slices.SortStableFunc(findings, compareFindings)
	return findings
}

// compareFindings puts the more important finding first.
func compareFindings(a, b Finding) int {
	return cmp.Or(
		cmp.Compare(b.Reason, a.Reason), // A finding with a Reason can count as stuck.
		cmp.Compare(b.Level, a.Level),
		cmp.Compare(a.podOrder(), b.podOrder()),
		a.Since.Compare(b.Since),
	)
}

// podOrder sorts a pod that is waiting for the volume before a pod that still holds it.
func (f Finding) podOrder() int {
	if f.Pod == nil || awaitsStart(f.Pod) {
		return 0
	}
	return 1
}

// waitForNamespaceDeletion returns the wait of a PVC whose namespace is being deleted, or the zero
// value. Kubernetes deletes the pods of a namespace first, so the PVC itself shows nothing yet.
func (c *Cluster) waitForNamespaceDeletion(claim *corev1.PersistentVolumeClaim) Wait {
	namespace := c.Namespaces.bestEffort()[claim.Namespace]
	if namespace == nil || namespace.DeletionTimestamp == nil {
		return Wait{}
	}

	w := newWait(Transient, ReasonNamespaceTerminating, "its namespace is being deleted")
	w = w.notBefore(namespace.DeletionTimestamp.Time)

	var holders []string
	for _, pod := range c.Pods.bestEffort().using(claim) {
		holders = append(holders, c.describeHolder(pod))
		// The wait counts only from the end of the pod's grace period.
		w = w.notBefore(timeOrZero(pod.DeletionTimestamp))
	}
	if len(holders) > 0 {
		w.Cause += ", and is waiting for pod " + Enumerate(holders, ", ")
		return w
	}

	// No pod holds the PVC, so quote what the namespace reports as remaining.
	for _, condition := range namespace.Status.Conditions {
		if condition.Status == corev1.ConditionTrue {
			w.Cause = joinClauses(w.Cause, Quote(condition.Message))
		}
	}
	return w
}
