package waits

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/sets"
)

// maxWarnings limits how many Warnings of one pod are quoted.
const maxWarnings = 5

// withWarnings returns the state, which may be empty, and then the pod's current Warnings that add
// to it, whatever they are about.
func (u use) withWarnings(state string) string {
	if _, err := u.Events["Pod"].in(u.pod.Namespace); err != nil {
		return clauses(state, "its Warnings are unknown: "+Unreadable("list events", err))
	}

	var quotes []string
	seen := sets.New[string]()
	for _, event := range u.currentWarnings(u.pod) {
		shown := *event
		shown.Message = strings.TrimPrefix(event.Message, "(combined from similar events): ")
		volume := volumeIn(event)
		if volume == "" || volume == u.pvc.Spec.VolumeName {
			shown.Message = preamble.ReplaceAllString(shown.Message, "")
			if repeats(shown.Message, state) {
				continue
			}
		}

		// The kubelet repeats a message with its volumes in another order, and a driver with another ID.
		if key := fmt.Sprint(volume, sets.List(wordsOf(shown.Message))); !seen.Has(key) {
			seen.Insert(key)
			quotes = append(quotes, QuoteEvent(&shown, u.Now))
		}
	}

	if len(quotes) > maxWarnings {
		quotes = append(quotes[:maxWarnings], fmt.Sprintf("and %d more", len(quotes)-maxWarnings))
	}
	return clauses(state, clauses(quotes...))
}

// paraphrases maps the wording of a Warning from Kubernetes to that of the state that says the same.
var paraphrases = map[string]string{
	"Back-off restarting failed container":            "is in CrashLoopBackOff",
	"Multi-Attach error":                              "is still attached to node",
	"Waiting for detach":                              "is still attached to node", // since Kubernetes 1.37
	"timed out waiting for external-attacher":         "has not answered VolumeAttachment",
	"not found in the list of registered CSI drivers": "is not registered on node",
	"but is specified in volume":                      "but the pod lists it under",
}

// repeats reports whether the message of a Warning says no more than the state.
func repeats(message, state string) bool {
	for theirs, ours := range paraphrases {
		if strings.Contains(state, ours) && strings.Contains(message, theirs) {
			return true
		}
	}
	return state != "" && wordsOf(state).Insert("error").IsSuperset(wordsOf(message))
}

func wordsOf(text string) sets.Set[string] {
	isSeparator := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	return sets.New(strings.FieldsFunc(Pattern(strings.ToLower(text), nil), isSeparator)...)
}

// recentEvents leaves out those from when the pod was still working. A probe fails for a while
// before the pod stops being ready, so there is a margin.
func (c *Cluster) recentEvents(pod *corev1.Pod) []*corev1.Event {
	mayHaveWorked := pod.Status.Phase == corev1.PodRunning || pod.DeletionTimestamp != nil
	return filter(c.Events["Pod"].seen()[pod.UID], func(e *corev1.Event) bool {
		return !mayHaveWorked || lastSeen(e).Add(patience).After(waitingSince(pod))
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
	// No Warning outweighs this, because a restarted kubelet warns about volumes that have stayed mounted.
	if hasRunningContainer(pod) || pod.Status.Phase == corev1.PodSucceeded {
		return true
	}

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

var (
	namedVolume = regexp.MustCompile(`for volume "([^"]+)"`)
	// preamble matches what Kubernetes puts before the error of an attach or a mount.
	preamble = regexp.MustCompile(`\S+ failed for volume "[^"]+" : `)
)

// volumeIn returns the volume that an event of a pod names, or "". For a PVC, that is its PersistentVolume.
func volumeIn(event *corev1.Event) string {
	if match := namedVolume.FindStringSubmatch(event.Message); match != nil {
		return match[1]
	}
	return ""
}
