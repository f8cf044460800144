package waits

import (
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
)

// This file explains why a controller has not created a PVC, or a pod that would use it.

// OfMissing returns who needs a PVC that doesn't exist, and why it wasn't created. It returns the
// zero value if nobody is known to need it.
func (c *Cluster) OfMissing(claim types.NamespacedName) Wait {
	var all []Wait
	if w := c.waitForWorkloads(claim); w.Cause != "" {
		all = append(all, w)
	}
	for _, pod := range lists.Filter(c.TroubledPods.bestEffort()[claim], awaitsStart) {
		all = append(all, c.waitForMissingClaim(pod, claim).notBefore(waitingSince(pod)))
	}
	return mergeWaits(all)
}

// waitForMissingClaim returns the wait of a pod for a PVC that doesn't exist.
func (c *Cluster) waitForMissingClaim(pod *corev1.Pod, claim types.NamespacedName) Wait {
	// If Kubernetes can't create the PVC of an ephemeral volume, it records an event on the pod.
	if slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Ephemeral != nil }) {
		failure := createStep.currentFailure(eventsMentioning(c.podEvents(pod), claim.Name))
		if failure != nil && !c.isOutdatedQuotaError(claim.Namespace, failure.Message) {
			return newWaitf(Failing, "", "it cannot be created for pod %s: %s", pod.Name, QuoteEvent(failure, c.Now))
		}
	}
	return newWaitf(Transient, "", "pod %s is waiting for it", pod.Name)
}

// NameClash returns the wait of the pods that need the PVC's name for an ephemeral volume, which
// can't be created while this PVC exists. It returns the zero value if there are no such pods.
func (c *Cluster) NameClash(claim *corev1.PersistentVolumeClaim) Wait {
	advice := "rename the pod or that volume"
	if claim.DeletionTimestamp != nil {
		advice = "it waits until the PVC is gone"
	}

	var all []Wait
	for _, pod := range c.TroubledPods.bestEffort()[KeyOf(claim)] {
		if hasNameClash(pod, claim) {
			w := newWaitf(Transient, "",
				"pod %s needs the PVC's name for an ephemeral volume, and does not own the PVC: %s", pod.Name, advice)
			all = append(all, w.notBefore(pod.CreationTimestamp.Time))
		}
	}
	return mergeWaits(all)
}

// hasNameClash reports whether the pod can't start because its ephemeral volume needs the name of a
// PVC that the pod doesn't own. One of the pod's volumes must refer to the PVC's name.
func hasNameClash(pod *corev1.Pod, claim *corev1.PersistentVolumeClaim) bool {
	return awaitsStart(pod) && !Uses(pod, claim)
}

// waitForWorkloads returns why workloads haven't created the PVC or a pod that uses it. It returns
// the zero value if no workload has anything left to create.
func (c *Cluster) waitForWorkloads(claim types.NamespacedName) Wait {
	var all []Wait
	for _, owner := range c.workloadsUsing(claim) {
		if w := c.waitForWorkload(owner, claim); w.Cause != "" {
			all = append(all, w)
		}
	}
	return mergeWaits(all)
}

// waitForWorkload is like waitForWorkloads, for a single workload.
func (c *Cluster) waitForWorkload(owner *workloadSummary, claim types.NamespacedName) Wait {
	if owner.kind == kindDeployment {
		return c.waitForCreation(owner, "a pod", Quote(owner.replicaFailure))
	}

	events := c.Events[owner.kind].bestEffort()[owner.uid]
	template, replica := owner.templateOf(claim.Name)
	if template == nil {
		// All pods of the workload share the PVC, so any missing pod counts.
		return c.waitForCreation(owner, "a pod", c.quoteFailure(lastFailureToCreatePod(events)))
	}

	// A StatefulSet first creates all PVCs of a replica, and then its pod.
	if c.isClaimMissing(claim.Namespace, claim.Name) {
		failure := createStep.currentFailure(eventsMentioning(events, claim.Name))
		return c.waitForCreation(owner, "it", c.quoteFailure(failure))
	}
	podName := replica.PodName()
	if slices.ContainsFunc(c.Pods.bestEffort()[claim], func(pod *corev1.Pod) bool { return pod.Name == podName }) {
		return Wait{}
	}
	for _, claimTemplate := range owner.claimTemplates {
		claimName := replica.ClaimName(claimTemplate.Name)
		if c.isClaimMissing(claim.Namespace, claimName) {
			w := newWaitf(Transient, "",
				"%s has not created pod %s, whose other PVC %s does not exist", owner, podName, claimName)
			// The missing PVC has its own wait, which shows any failure to create it. Starting this
			// wait now keeps it from counting as stuck.
			return w.notBefore(c.Now)
		}
		// This PVC exists, so the failures to create it are outdated.
		events = lists.Filter(events, func(event *corev1.Event) bool { return !mentions(event.Message, claimName) })
	}
	failure := createStep.currentFailure(eventsMentioning(events, podName))
	return c.waitForCreation(owner, "pod "+podName, c.quoteFailure(failure))
}

// lastFailureToCreatePod returns a workload's newest failure to create a pod, or nil if it has
// created a pod later. Unlike in step.currentFailure, a success in the same second doesn't end the
// failure, because a quota admits some pods and refuses the next.
func lastFailureToCreatePod(events []*corev1.Event) *corev1.Event {
	failure := newestEvent(events, createStep.failedReasons...)
	success := newestEvent(events, createStep.doneReasons...)
	if failure != nil && success != nil && lastSeen(success).After(lastSeen(failure)) {
		return nil
	}
	return failure
}

// quoteFailure quotes the event, or returns "" if it is nil.
func (c *Cluster) quoteFailure(event *corev1.Event) string {
	if event == nil {
		return ""
	}
	return QuoteEvent(event, c.Now)
}

// waitForCreation returns the wait for an object that a workload hasn't created. object is a phrase
// such as "a pod". failure is the message of the last failed attempt, or is empty.
func (c *Cluster) waitForCreation(owner *workloadSummary, object, failure string) Wait {
	switch {
	case failure == "":
		return newWaitf(Intended, "", "%s has not created %s yet", owner, object)
	case c.isOutdatedQuotaError(owner.key.Namespace, failure):
		return newWaitf(Intended, "", "%s has not created %s yet, and retries with backoff", owner, object)
	}
	return newWaitf(Failing, "", "%s cannot create %s: %s", owner, object, failure)
}

// quotaRefusalRegexp matches the API server's message if a ResourceQuota refuses an object. It
// captures the name of the quota and, if present, the requests, such as "pods=1,requests.cpu=2".
var quotaRefusalRegexp = regexp.MustCompile(
	`(?:exceeded|failed|status unknown for) quota: ([a-z0-9.-]+)(?:, requested: (\S+),)?`)

// isOutdatedQuotaError reports whether the message is from a quota that no longer stands in the way.
// Such a message stays until the controller retries, which can take a quarter of an hour.
func (c *Cluster) isOutdatedQuotaError(namespace, message string) bool {
	match := quotaRefusalRegexp.FindStringSubmatch(message)
	if match == nil {
		return false
	}
	quotaName := match[1]
	requests := match[2]

	quotas, err := c.Quotas.get(namespace)
	quota := quotas[types.NamespacedName{Namespace: namespace, Name: quotaName}]
	if quota == nil {
		return err == nil // Unless the list has failed, the quota was deleted.
	}
	return quotaAllows(quota, requests)
}

// quotaAllows reports whether the quota has room for all of the comma-separated requests. It returns
// false if they are empty or cannot be parsed.
func quotaAllows(quota *corev1.ResourceQuota, requests string) bool {
	for request := range strings.SplitSeq(requests, ",") {
		name, amount, _ := strings.Cut(request, "=")
		total, err := resource.ParseQuantity(amount)
		if err != nil {
			return false
		}

		total.Add(quota.Status.Used[corev1.ResourceName(name)])
		if limit, isLimited := quota.Spec.Hard[corev1.ResourceName(name)]; isLimited && total.Cmp(limit) > 0 {
			return false
		}
	}
	return true
}
