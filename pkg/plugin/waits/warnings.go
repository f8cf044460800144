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

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
)

// This file selects and quotes the Warning events of a pod. It leaves out those whose cause is over,
// and those that repeat what the state of objects has already shown.

// maxWarnings limits how many Warnings of one pod are quoted.
const maxWarnings = 5

var (
	// volumeNameRegexp captures the volume that an event of a pod is about.
	volumeNameRegexp = regexp.MustCompile(`for volume "([^"]+)"`)
	// volumeErrorPrefix matches what Kubernetes puts before the error of an attach or a mount.
	volumeErrorPrefix = regexp.MustCompile(`\S+ failed for volume "[^"]+" : `)
)

// withWarnings returns state, followed by the pod's current Warnings that add to it, whatever they
// are about. state describes what the objects show, and may be empty.
func (p podClaim) withWarnings(state string) string {
	if _, err := p.Events["Pod"].get(p.pod.Namespace); err != nil {
		return joinClauses(state, "its Warnings are unknown: "+Unreadable("list events", err))
	}

	var quotes []string
	quoted := sets.New[string]()
	for _, event := range p.currentWarnings(p.pod) {
		shortened := *event
		shortened.Message = strings.TrimPrefix(event.Message, "(combined from similar events): ")
		volumeName := volumeNameIn(event)
		// A Warning about another volume of the pod keeps the prefix that names that volume.
		if volumeName == "" || volumeName == p.claim.Spec.VolumeName {
			shortened.Message = volumeErrorPrefix.ReplaceAllString(shortened.Message, "")
			if addsNothing(shortened.Message, state) {
				continue
			}
		}

		// Duplicates are recognized by their set of words, because the kubelet repeats a message with
		// the volumes in another order, and a driver repeats one with another ID.
		key := fmt.Sprint(volumeName, sets.List(significantWords(shortened.Message)))
		if !quoted.Has(key) {
			quoted.Insert(key)
			quotes = append(quotes, QuoteEvent(&shortened, p.Now))
		}
	}

	if len(quotes) > maxWarnings {
		quotes = append(quotes[:maxWarnings], fmt.Sprintf("and %d more", len(quotes)-maxWarnings))
	}
	return joinClauses(state, joinClauses(quotes...))
}

// equivalentPhrases maps a phrase in a Warning from Kubernetes to the phrase with which this package
// describes the same state.
var equivalentPhrases = map[string]string{
	"Back-off restarting failed container":            "is in CrashLoopBackOff",
	"Multi-Attach error":                              "is still attached to node",
	"Waiting for detach":                              "is still attached to node", // since Kubernetes 1.37
	"timed out waiting for external-attacher":         "has not answered VolumeAttachment",
	"not found in the list of registered CSI drivers": "is not registered on node",
	"but is specified in volume":                      "but the pod lists it under",
}

// addsNothing reports whether the message of an event says no more than the description of the state.
func addsNothing(message, state string) bool {
	if state == "" {
		return false
	}
	for inMessage, inState := range equivalentPhrases {
		if strings.Contains(message, inMessage) && strings.Contains(state, inState) {
			return true
		}
	}

	knownWords := significantWords(state)
	knownWords.Insert("error") // This word alone is no news.
	return knownWords.IsSuperset(significantWords(message))
}

// significantWords returns the words of a text in lower case, without names, times and IDs.
func significantWords(text string) sets.Set[string] {
	isSeparator := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	return sets.New(strings.FieldsFunc(Pattern(strings.ToLower(text), nil), isSeparator)...)
}

// currentWarnings returns the pod's Warnings whose cause isn't known to be over, the newest first.
func (c *Cluster) currentWarnings(pod *corev1.Pod) []*corev1.Event {
	events := c.eventsSinceProblem(pod)
	isMounted := c.areVolumesMounted(pod)

	current := lists.Filter(events, func(event *corev1.Event) bool {
		switch {
		case createStep.isFailure(event):
			// The event is about the PVC of an ephemeral volume, which exists once the pod has a
			// node.
			return pod.Spec.NodeName == ""
		case attachStep.isFailure(event):
			return !isMounted && c.isAttachFailing(pod, volumeNameIn(event), events)
		case mountStep.isFailure(event):
			return !isMounted
		}
		return event.Type == corev1.EventTypeWarning
	})
	slices.SortStableFunc(current, func(a, b *corev1.Event) int { return lastSeen(b).Compare(lastSeen(a)) })
	return current
}

// eventsSinceProblem returns the pod's events, except those from when the pod was still working.
func (c *Cluster) eventsSinceProblem(pod *corev1.Pod) []*corev1.Event {
	events := c.podEvents(pod)
	mayHaveWorked := pod.Status.Phase == corev1.PodRunning || pod.DeletionTimestamp != nil
	if !mayHaveWorked {
		return events
	}

	// A probe fails for a while before the pod stops being ready, so there is a margin.
	cutoff := waitingSince(pod).Add(-stuckAfter)
	return lists.Filter(events, func(event *corev1.Event) bool { return lastSeen(event).After(cutoff) })
}

// areVolumesMounted reports whether the pod's status or events show that all its volumes are mounted.
func (c *Cluster) areVolumesMounted(pod *corev1.Pod) bool {
	// No Warning outweighs this, because a restarted kubelet warns about volumes that have stayed
	// mounted.
	if hasRunningContainer(pod) || pod.Status.Phase == corev1.PodSucceeded {
		return true
	}

	events := c.eventsSinceProblem(pod)
	failure := mountStep.currentFailure(events)
	if statusShowsMounted(pod) {
		// A mount can fail again after a container has started.
		started := lastContainerStart(pod)
		hasFailedSince := failure != nil && !started.IsZero() && lastSeen(failure).After(started)
		return !hasFailedSince
	}
	if failure != nil {
		return false
	}

	// The status shows nothing, but an event may come from a step after the mounts. If the pod has
	// run before, that event counts only if it is newer than the pod's problem.
	laterStep := newestEvent(events, mountStep.doneReasons...)
	if laterStep == nil {
		return false
	}
	return awaitsStart(pod) || lastSeen(laterStep).After(waitingSince(pod))
}

// isAttachFailing reports whether neither a VolumeAttachment nor a later event shows that a failed
// attach has succeeded since. pvName is empty if the failure names no volume.
func (c *Cluster) isAttachFailing(pod *corev1.Pod, pvName string, events []*corev1.Event) bool {
	if pvName == "" && c.areAllVolumesAttached(pod) {
		return false
	}
	if pvName != "" && c.isAttached(pod, pvName) {
		return false
	}
	aboutVolume := lists.Filter(events, func(event *corev1.Event) bool { return volumeNameIn(event) == pvName })
	return attachStep.currentFailure(aboutVolume) != nil
}

// areAllVolumesAttached reports whether the pod has PVCs, and all their volumes are attached to its
// node.
func (c *Cluster) areAllVolumesAttached(pod *corev1.Pod) bool {
	names := claimNames(pod)
	for _, name := range names {
		claim, _ := c.findClaim(pod.Namespace, name)
		if claim == nil || claim.Spec.VolumeName == "" || !c.isAttached(pod, claim.Spec.VolumeName) {
			return false
		}
	}
	return len(names) > 0
}

// isAttached reports whether the named PersistentVolume is attached to the pod's node.
func (c *Cluster) isAttached(pod *corev1.Pod, pvName string) bool {
	return slices.ContainsFunc(c.Attachments.bestEffort()[pvName], func(attachment *storagev1.VolumeAttachment) bool {
		return attachment.Spec.NodeName == pod.Spec.NodeName && attachment.Status.Attached
	})
}

// volumeNameIn returns the volume that an event of a pod names, or "". For a volume with a PVC,
// Kubernetes uses the name of the PersistentVolume.
func volumeNameIn(event *corev1.Event) string {
	if match := volumeNameRegexp.FindStringSubmatch(event.Message); match != nil {
		return match[1]
	}
	return ""
}
