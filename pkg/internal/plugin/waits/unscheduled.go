package waits

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
)

// SchedulingNotes returns sentences that add to the cause if the pods of a PVC have no node. The PVC
// need not exist, and its name is empty for an application without PVCs. They are only for an answer
// about a single object, because in a list they would displace the cause.
func (c *Cluster) SchedulingNotes(key types.NamespacedName) (notes []string) {
	pods := slices.Concat(c.asked, c.TroubledPods.seen()[key])
	claim, isMissing := c.claim(key.Namespace, key.Name)

	// If the PVC holds up its pod, the events of that pod only repeat the symptom.
	holdsUpPods := isMissing && key.Name != ""
	if claim != nil && ClaimWaits(claim) {
		holdsUpPods = claim.DeletionTimestamp != nil || !c.mayAwaitPod(claim)
	}
	if !holdsUpPods {
		notes = c.quoteSchedulingEvents(filter(pods, awaitsScheduler))
	}

	for _, misspelled := range c.misspelledClaims(key) {
		pods = append(pods, c.TroubledPods.seen()[misspelled]...)
	}
	for _, pod := range filter(pods, awaitsScheduler) {
		if advice := c.outdatedTemplate(pod); advice != "" {
			return append(notes, advice)
		}
	}
	return notes
}

// awaitsScheduler reports whether the pod needs a node. No scheduler or autoscaler considers a gated pod.
func awaitsScheduler(pod *corev1.Pod) bool {
	return awaitsStart(pod) && pod.Spec.NodeName == "" && len(pod.Spec.SchedulingGates) == 0
}

// quoteSchedulingEvents quotes those of the first pod that has any. The others usually have the same.
func (c *Cluster) quoteSchedulingEvents(pods []*corev1.Pod) (notes []string) {
	for _, pod := range pods {
		byPod, err := c.SchedulingEvents.in(pod.Namespace)
		if err != nil {
			return []string{"It is unknown what a scheduler or autoscaler reports: " + Unreadable("list events", err) + "."}
		}

		for _, event := range c.currentSchedulingEvents(pod, byPod[pod.UID]) {
			reporter := cmp.Or(Quote(reporterOf(event)), "another component")
			notes = append(notes, fmt.Sprintf("For pod %s, %s reported %s.", pod.Name, reporter, QuoteEvent(event, c.Now)))
		}
		if len(notes) > 0 {
			return notes[:min(len(notes), maxWarnings)]
		}
	}
	return nil
}

// nodeIsComing has the reasons with which Cluster Autoscaler and Karpenter announce a node for a pod.
var nodeIsComing = []string{"TriggeredScaleUp", "Nominated"}

// currentSchedulingEvents returns the last event of each component and reason, the newest first. It
// doesn't select by reason or type: every tool has its own reasons, and some refuse in Normal events.
func (c *Cluster) currentSchedulingEvents(pod *corev1.Pod, events []*corev1.Event) (current []*corev1.Event) {
	announcement := newestOf(events, nodeIsComing...)
	events = slices.Clone(events)
	slices.SortStableFunc(events, func(a, b *corev1.Event) int { return lastSeen(a).Compare(lastSeen(b)) })

	seen := sets.New[string]()
	for _, event := range slices.Backward(events) {
		if event == announcement { // It has overtaken all earlier events.
			break
		}
		kind := reporterOf(event) + "/" + event.Reason
		if !seen.Has(kind) && !c.isToldByState(pod, event) {
			current = append(current, event)
		}
		seen.Insert(kind)
	}
	return current
}

// isToldByState reports whether the state of a pod without a node has the same news as the event, or later news.
func (c *Cluster) isToldByState(pod *corev1.Pod, event *corev1.Event) bool {
	if slices.Contains(creating.failed, event.Reason) { // That is about the PVC of an ephemeral volume.
		return !slices.ContainsFunc(claimNames(pod), func(name string) bool {
			_, isMissing := c.claim(pod.Namespace, name)
			return isMissing
		})
	}

	// kube-scheduler keeps the pod's condition current, but not the message of a repeated event.
	condition := podCondition(pod, corev1.PodScheduled).Message
	isFromKubeScheduler := reporterOf(event) == corev1.DefaultSchedulerName
	return condition != "" && (isFromKubeScheduler || repeats(event.Message, condition))
}

// reporterOf returns the component that has recorded the event. The two Event APIs have different fields for it.
func reporterOf(event *corev1.Event) string {
	return cmp.Or(event.Source.Component, event.ReportingController)
}

// MayBeAboutScheduling reports whether an event of a pod is worth keeping in SchedulingEvents. Most
// are from a kubelet, and so about a pod that has a node.
func MayBeAboutScheduling(event *corev1.Event) bool { return reporterOf(event) != "kubelet" }
