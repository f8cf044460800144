package waits

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
)

// This file quotes what schedulers and autoscalers report about a pod that has no node.

// SchedulingNotes returns sentences that add to the cause if the pods of a PVC have no node, or if
// their workload is on hold. The PVC need not exist, and its name is empty for an application
// without PVCs. The notes are only for an answer about a single object, because in a list they would
// displace the cause.
func (c *Cluster) SchedulingNotes(key types.NamespacedName) []string {
	pods := slices.Concat(c.troubledAppPods, c.TroubledPods.bestEffort()[key])

	// If the PVC holds up its pods, their events only repeat the symptom.
	var notes []string
	if !c.claimHoldsUpPods(key) {
		notes = c.quoteSchedulingEvents(lists.Filter(pods, awaitsScheduler))
	}
	if note := c.noteOnHold(key); note != "" {
		notes = append(notes, note)
	}

	// A pod that misspells the PVC's name may also need a corrected template.
	for _, misspelled := range c.misspellingsOf(key) {
		pods = append(pods, c.TroubledPods.bestEffort()[misspelled]...)
	}
	for _, pod := range lists.Filter(pods, awaitsScheduler) {
		if advice := c.outdatedTemplateAdvice(pod); advice != "" {
			return append(notes, advice)
		}
	}
	return notes
}

// claimHoldsUpPods reports whether the state of the PVC keeps its pods from being scheduled.
func (c *Cluster) claimHoldsUpPods(key types.NamespacedName) bool {
	claim, isMissing := c.findClaim(key.Namespace, key.Name)
	if claim != nil && ClaimWaits(claim) {
		return claim.DeletionTimestamp != nil || !c.mayAwaitPod(claim)
	}
	return isMissing && key.Name != ""
}

// quoteSchedulingEvents quotes the current events of the first pod that has any. The other pods
// usually have the same events.
func (c *Cluster) quoteSchedulingEvents(pods []*corev1.Pod) []string {
	for _, pod := range pods {
		byPod, err := c.SchedulingEvents.get(pod.Namespace)
		if err != nil {
			note := "It is unknown what a scheduler or autoscaler reports: " + Unreadable("list events", err) + "."
			return []string{note}
		}

		var notes []string
		for _, event := range c.currentSchedulingEvents(pod, byPod[pod.UID]) {
			reporter := cmp.Or(Quote(reporterOf(event)), "another component")
			note := fmt.Sprintf("For pod %s, %s reported %s.", pod.Name, reporter, QuoteEvent(event, c.Now))
			notes = append(notes, note)
		}
		if len(notes) > 0 {
			return notes[:min(len(notes), maxWarnings)]
		}
	}
	return nil
}

// scaleUpReasons are the reasons with which Cluster Autoscaler and Karpenter announce a node for a
// pod.
var scaleUpReasons = []string{"TriggeredScaleUp", "Nominated"}

// currentSchedulingEvents returns the last event of each component and reason, the newest first. It
// doesn't select by reason or type, because every tool has its own reasons, and some tools report a
// refusal in a Normal event.
func (c *Cluster) currentSchedulingEvents(pod *corev1.Pod, events []*corev1.Event) []*corev1.Event {
	scaleUp := newestEvent(events, scaleUpReasons...)
	oldestFirst := slices.Clone(events)
	slices.SortStableFunc(oldestFirst, func(a, b *corev1.Event) int { return lastSeen(a).Compare(lastSeen(b)) })

	var current []*corev1.Event
	seen := sets.New[string]()
	for i, event := range slices.Backward(oldestFirst) {
		if event == scaleUp {
			// A node is on its way, so earlier events are outdated. The exception is a failed
			// scale-up, because the new attempt may fail for the same reason.
			if failure := newestEvent(events, "FailedScaleUp"); slices.Contains(oldestFirst[:i], failure) {
				current = append(current, scaleUp, failure)
			}
			break
		}

		key := reporterOf(event) + "/" + event.Reason
		if !seen.Has(key) && !c.isSupersededByState(pod, event) {
			current = append(current, event)
		}
		seen.Insert(key)
	}
	return current
}

// isSupersededByState reports whether the state of a pod without a node, or that of its PVCs, says
// the same as the event, or something more recent.
func (c *Cluster) isSupersededByState(pod *corev1.Pod, event *corev1.Event) bool {
	if createStep.isFailure(event) {
		// The event is about the PVC of an ephemeral volume, and applies only while a PVC is missing.
		isMissing := func(claimName string) bool { return c.isClaimMissing(pod.Namespace, claimName) }
		return !slices.ContainsFunc(claimNames(pod), isMissing)
	}

	conditionMessage := podCondition(pod, corev1.PodScheduled).Message
	if conditionMessage == "" {
		return false
	}
	// kube-scheduler keeps the pod's condition current, but not the message of a repeated event.
	isFromKubeScheduler := reporterOf(event) == corev1.DefaultSchedulerName
	return isFromKubeScheduler || addsNothing(event.Message, conditionMessage)
}

// MayBeAboutScheduling reports whether an event of a pod is worth keeping in
// Cluster.SchedulingEvents. Most events of pods come from a kubelet, and so are about a pod that
// has a node.
func MayBeAboutScheduling(event *corev1.Event) bool {
	return reporterOf(event) != "kubelet"
}

// reporterOf returns the component that has recorded the event. The two Event APIs have different
// fields for that.
func reporterOf(event *corev1.Event) string {
	return cmp.Or(event.Source.Component, event.ReportingController)
}
