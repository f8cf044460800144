package waits

import (
	"fmt"
	"regexp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/sets"
)

// maxWarnings limits how many Warnings of one pod are quoted.
const maxWarnings = 5

// warnings quotes the pod's current Warnings, whatever they are about, or says that they are unknown.
func (c *Cluster) warnings(pod *corev1.Pod) string {
	if _, err := c.Events["Pod"].in(pod.Namespace); err != nil {
		return "its Warnings are unknown: " + Unreadable("list events", err)
	}

	var quotes []string
	seen := sets.New[string]()
	for _, event := range c.currentWarnings(pod) {
		// The kubelet repeats a message with its volumes in another order, and a driver with another ID.
		words := slices.Sorted(slices.Values(word.FindAllString(Pattern(event.Message, nil), -1)))
		if key := fmt.Sprint(volumeIn(event), words); !seen.Has(key) {
			seen.Insert(key)
			quotes = append(quotes, QuoteEvent(event, c.Now))
		}
	}
	if len(quotes) > maxWarnings {
		quotes = append(quotes[:maxWarnings], fmt.Sprintf("and %d more", len(quotes)-maxWarnings))
	}
	return clauses(quotes...)
}

// recentEvents leaves out those from when the pod was still working. A probe fails for a while
// before the pod stops being ready, so there is a margin.
func (c *Cluster) recentEvents(pod *corev1.Pod) []*corev1.Event {
	return filter(c.Events["Pod"].seen()[pod.UID], func(e *corev1.Event) bool {
		return pod.Status.Phase != corev1.PodRunning || lastSeen(e).Add(patience).After(waitingSince(pod))
	})
}

// currentWarnings returns those that aren't known to be over, the newest first.
func (c *Cluster) currentWarnings(pod *corev1.Pod) []*corev1.Event {
	events := c.recentEvents(pod)
	isMounted := c.isMounted(pod)
	current := filter(events, func(e *corev1.Event) bool {
		switch {
		case slices.Contains(creating.failed, e.Reason):
			return pod.Spec.NodeName == ""
		case slices.Contains(attaching.failed, e.Reason):
			ofVolume := filter(events, func(other *corev1.Event) bool { return volumeIn(other) == volumeIn(e) })
			return !isMounted && !c.isAttached(pod, volumeIn(e)) && attaching.failure(ofVolume) != nil
		case slices.Contains(mounting.failed, e.Reason):
			return !isMounted
		}
		return e.Type == corev1.EventTypeWarning
	})
	slices.SortStableFunc(current, func(a, b *corev1.Event) int { return lastSeen(b).Compare(lastSeen(a)) })
	return current
}

// isMounted reports whether the pod's status or its events show that all its volumes are mounted.
func (c *Cluster) isMounted(pod *corev1.Pod) bool {
	events := c.recentEvents(pod)
	failure := mounting.failure(events)
	at, isMounted := mountedAt(pod)
	if failure != nil { // A mount can fail again after a container has started.
		isOver := at.IsZero() || !lastSeen(failure).After(at)
		return isMounted && isOver
	}

	next := newestOf(events, mounting.over...)
	if isMounted || next == nil {
		return isMounted
	}
	return awaitsStart(pod) || lastSeen(next).After(waitingSince(pod))
}

// isAttached reports whether a PersistentVolume is attached to the pod's node. Without a name, all
// those of the pod have to be.
func (c *Cluster) isAttached(pod *corev1.Pod, pv string) bool {
	if pv != "" {
		return slices.ContainsFunc(c.Attachments.seen()[pv], func(a *storagev1.VolumeAttachment) bool {
			return a.Spec.NodeName == pod.Spec.NodeName && a.Status.Attached
		})
	}
	names := claimNames(pod)
	return len(names) > 0 && !slices.ContainsFunc(names, func(name string) bool {
		claim, _ := c.claim(pod.Namespace, name)
		return claim == nil || claim.Spec.VolumeName == "" || !c.isAttached(pod, claim.Spec.VolumeName)
	})
}

var namedVolume = regexp.MustCompile(`for volume "([^"]+)"`)

// volumeIn returns the volume that an event of a pod names, or "". For a PVC, that is its PersistentVolume.
func volumeIn(event *corev1.Event) string {
	if match := namedVolume.FindStringSubmatch(event.Message); match != nil {
		return match[1]
	}
	return ""
}
