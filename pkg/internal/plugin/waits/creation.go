package waits

import (
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"
)

// OfMissing returns who needs a PVC that doesn't exist, and why it wasn't created. It returns the
// zero value if nobody is seen to need it.
func (c *Cluster) OfMissing(claim types.NamespacedName) Wait {
	var all []Wait
	if w := c.creation(claim); w.Cause != "" {
		all = append(all, w)
	}

	for _, pod := range filter(c.TroubledPods.seen()[claim], awaitsStart) {
		w := waitf(Transient, "", "pod %s is waiting for it", pod.Name)
		if slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Ephemeral != nil }) {
			failure := creating.failure(mentioning(c.Events["Pod"].seen()[pod.UID], claim.Name))
			if failure != nil && !c.isLifted(claim.Namespace, failure.Message) {
				w = waitf(Failing, "", "it cannot be created for pod %s: %s", pod.Name, QuoteEvent(failure, c.Now))
			}
		}
		all = append(all, w.notBefore(waitingSince(pod)))
	}
	return join(all)
}

// NameClash returns the wait of the pods whose ephemeral volume can't be created because the PVC has
// its name, or the zero value.
func (c *Cluster) NameClash(claim *corev1.PersistentVolumeClaim) Wait {
	advice := "rename the pod or that volume"
	if claim.DeletionTimestamp != nil {
		advice = "it waits until the PVC is gone"
	}

	var all []Wait
	for _, pod := range c.TroubledPods.seen()[KeyOf(claim)] {
		if isKeptOutBy(pod, claim) {
			w := waitf(Transient, "", "pod %s needs the PVC's name for an ephemeral volume, and does not own the PVC: %s", pod.Name, advice)
			all = append(all, w.notBefore(pod.CreationTimestamp.Time))
		}
	}
	return join(all)
}

// isKeptOutBy reports whether a pod that has a volume of the PVC's name can't start because it isn't the owner.
func isKeptOutBy(pod *corev1.Pod, claim *corev1.PersistentVolumeClaim) bool {
	return awaitsStart(pod) && !Uses(pod, claim)
}

// creation returns why workloads haven't created the PVC or a pod that uses it, or the zero value.
func (c *Cluster) creation(claim types.NamespacedName) Wait {
	var all []Wait
	for _, w := range c.workloadsOf(claim) {
		if one := c.creationBy(w, claim); one.Cause != "" {
			all = append(all, one)
		}
	}
	return join(all)
}

func (c *Cluster) creationBy(w *creator, claim types.NamespacedName) Wait {
	if w.kind == "Deployment" {
		return c.refused(w, "a pod", Quote(w.refusal))
	}

	events := c.Events[w.kind].seen()[w.uid]
	template, pod := w.templateOf(claim.Name)
	if template == nil {
		return c.refusedIn(w, "a pod", lastRefusal(events))
	}
	if _, isMissing := c.claim(claim.Namespace, claim.Name); isMissing {
		return c.refusedIn(w, "it", creating.failure(mentioning(events, claim.Name)))
	}
	if slices.ContainsFunc(c.Pods.seen()[claim], func(p *corev1.Pod) bool { return p.Name == pod }) {
		return Wait{}
	}

	for _, t := range w.templates {
		name := t.Name + "-" + pod
		if _, isMissing := c.claim(claim.Namespace, name); isMissing {
			return waitf(Transient, "", "%s has not created pod %s, whose other PVC %s does not exist", w, pod, name).notBefore(c.Now)
		}
		// This PVC exists by now, so the events about it are outdated.
		events = filter(events, func(e *corev1.Event) bool { return !mentions(e.Message, name) })
	}
	return c.refusedIn(w, "pod "+pod, creating.failure(mentioning(events, pod)))
}

// lastRefusal returns the newest refusal, or nil if a pod was created later. Unlike other steps, a
// success in the same second doesn't count, because a quota admits some pods and refuses the next.
func lastRefusal(events []*corev1.Event) *corev1.Event {
	failure := newestOf(events, creating.failed...)
	success := newestOf(events, creating.over...)
	if failure != nil && success != nil && lastSeen(success).After(lastSeen(failure)) {
		return nil
	}
	return failure
}

// refusedIn is like refused, for a refusal in an event, which may be nil.
func (c *Cluster) refusedIn(w *creator, what string, failure *corev1.Event) Wait {
	if failure == nil {
		return c.refused(w, what, "")
	}
	return c.refused(w, what, QuoteEvent(failure, c.Now))
}

// refused returns the wait for an object that a workload hasn't created. refusal may be empty.
func (c *Cluster) refused(w *creator, what, refusal string) Wait {
	switch {
	case refusal == "":
		return waitf(Intended, "", "%s has not created %s yet", w, what)
	case c.isLifted(w.key.Namespace, refusal):
		return waitf(Intended, "", "%s has not created %s yet, and retries with backoff", w, what)
	}
	return waitf(Failing, "", "%s cannot create %s: %s", w, what, refusal)
}

// quotaRefusal matches the API server's message, with the name of the quota and the request.
var quotaRefusal = regexp.MustCompile(`(?:exceeded|failed|status unknown for) quota: ([a-z0-9.-]+)(?:, requested: (\S+),)?`)

// isLifted reports whether the refusal came from a quota that would now allow the request. The
// message stays until the controller retries, which can take a quarter of an hour.
func (c *Cluster) isLifted(namespace, refusal string) bool {
	match := quotaRefusal.FindStringSubmatch(refusal)
	if match == nil {
		return false
	}
	quotas, err := c.Quotas.in(namespace)
	quota := quotas[types.NamespacedName{Namespace: namespace, Name: match[1]}]
	if quota == nil {
		return err == nil
	}

	for request := range strings.SplitSeq(match[2], ",") {
		name, amount, _ := strings.Cut(request, "=")
		needed, err := resource.ParseQuantity(amount)
		if err != nil {
			return false
		}
		needed.Add(quota.Status.Used[corev1.ResourceName(name)])
		if hard, isLimited := quota.Spec.Hard[corev1.ResourceName(name)]; isLimited && needed.Cmp(hard) > 0 {
			return false
		}
	}
	return true
}

func mentioning(events []*corev1.Event, name string) []*corev1.Event {
	return filter(events, func(e *corev1.Event) bool { return mentions(e.Message, name) })
}
