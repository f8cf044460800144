package waits

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"
)

// onNode returns why a pod that has a node hasn't started.
func (u use) onNode() Wait {
	node := u.pod.Spec.NodeName
	lead := fmt.Sprintf("pod %s has not started on node %s", u.pod.Name, node)
	if state, isMounted := containerState(u.pod); isMounted {
		return wait(Intended, "", clauses(lead+", although its volumes are mounted", state))
	}
	if why := u.unreachable(u.pod, u.pv); why != "" {
		return wait(Transient, ReasonNoNodeForVolume, lead+": the volume "+why)
	}

	byPod, err := u.Events["Pod"].in(u.pod.Namespace)
	events := byPod[u.pod.UID]
	if next := newestOf(events, mounting.over...); next != nil && mounting.failure(events) == nil {
		return wait(Intended, "", lead+", although its volumes are mounted; its last event is "+next.Reason)
	}

	cause := clauses(cmp.Or(u.wrongMode(), u.attachAndMount(events)), cmp.Or(u.nodeFault(node), u.missingPlugin()))
	other := cmp.Or(mounting.failure(events), attaching.failure(events))
	switch {
	case cause != "":
	case err != nil:
		cause = "the cause is unknown: " + Unreadable("list events", err)
	case other != nil && len(u.otherVolumes(other)) > 0:
		cause = "its last Warning is about another volume, " + Quote(Enumerate(u.otherVolumes(other), ", "))
	default:
		cause = "no failure of this volume is recorded"
	}
	return wait(Transient, "", lead+": "+cause)
}

// containerState reports whether the kubelet has got past the pod's volumes, and what it waits for
// now, if that is known.
func containerState(pod *corev1.Pod) (state string, isMounted bool) {
	isMounted = podCondition(pod, corev1.PodReadyToStartContainers).Status == corev1.ConditionTrue
	for _, status := range pod.Status.ContainerStatuses {
		switch waiting := status.State.Waiting; {
		case status.State.Running != nil, status.State.Terminated != nil:
			isMounted = true
		case waiting != nil && !slices.Contains([]string{"", "ContainerCreating", "PodInitializing"}, waiting.Reason):
			return Quote(clauses("container "+status.Name+" is in "+waiting.Reason, waiting.Message)), true
		}
	}
	return "", isMounted
}

// wrongMode says if the pod uses a block volume as a file system, or the other way round.
func (u use) wrongMode() string {
	isBlock := ptr.Deref(u.pvc.Spec.VolumeMode, "") == corev1.PersistentVolumeBlock
	for _, c := range u.pod.Spec.Containers {
		if isBlock && slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return u.isOwn(m.Name) }) {
			return "the PVC has the volumeMode Block, but the pod lists it under volumeMounts instead of volumeDevices"
		}
		if !isBlock && slices.ContainsFunc(c.VolumeDevices, func(d corev1.VolumeDevice) bool { return u.isOwn(d.Name) }) {
			return "the PVC has the volumeMode Filesystem, but the pod lists it under volumeDevices instead of volumeMounts"
		}
	}
	return ""
}

// attachAndMount says which of these steps the volume is waiting for, or returns "".
func (u use) attachAndMount(events []*corev1.Event) string {
	state, isAttached := u.attachment()
	if state != "" {
		return state
	}

	own := filter(events, func(e *corev1.Event) bool { return len(u.otherVolumes(e)) == 0 })
	// The kubelet's list of unmounted volumes usually says no more than that it has timed out.
	specific := filter(own, func(e *corev1.Event) bool { return !unmountedVolumes.MatchString(e.Message) })
	if failure := mounting.failure(specific); failure != nil {
		return QuoteEvent(failure, u.Now)
	}
	if failure := attaching.failure(own); failure != nil && !isAttached {
		return clauses(QuoteEvent(failure, u.Now), u.rivals())
	}
	if failure := mounting.failure(own); failure != nil {
		return QuoteEvent(failure, u.Now)
	}

	// Without the VolumeAttachments, the other pods are the only sign once the Warning has expired.
	if _, err := u.Attachments.in(u.pod.Namespace); err != nil && newestOf(own, attaching.over...) == nil {
		return u.rivals()
	}
	return ""
}

// attachment returns why the VolumeAttachments keep the volume from the pod's node, or "".
func (u use) attachment() (cause string, isAttached bool) {
	var here, elsewhere string
	for _, a := range u.Attachments.seen()[u.pvc.Spec.VolumeName] {
		switch {
		case a.Spec.NodeName != u.pod.Spec.NodeName:
			if u.isExclusive() {
				elsewhere = clauses("the volume is still attached to node "+a.Spec.NodeName, detachError(a), cmp.Or(u.rivals(), u.nodeFault(a.Spec.NodeName)))
			}
		case a.DeletionTimestamp != nil:
			here = clauses("the volume is still being detached from this node", detachError(a))
		case a.Status.Attached:
			return "", true
		case a.Status.AttachError != nil:
			here = "the volume cannot be attached: " + Quote(a.Status.AttachError.Message)
		default:
			here = fmt.Sprintf("the volume is not attached yet: the external-attacher of driver %s has not answered VolumeAttachment %s",
				a.Spec.Attacher, a.Name)
		}
	}
	return clauses(elsewhere, here), false
}

func detachError(a *storagev1.VolumeAttachment) string {
	if a.Status.DetachError == nil {
		return ""
	}
	return "detaching it fails: " + Quote(a.Status.DetachError.Message)
}

// isExclusive reports whether Kubernetes attaches the volume to only one node at a time.
func (u use) isExclusive() bool {
	modes := slices.Concat(u.pvc.Spec.AccessModes, u.pvc.Status.AccessModes) // The status has those of the volume.
	return !slices.Contains(modes, corev1.ReadWriteMany) && !slices.Contains(modes, corev1.ReadOnlyMany)
}

// rivals names the pods that use an exclusive volume on other nodes, or returns "".
func (u use) rivals() string {
	if !u.isExclusive() {
		return ""
	}
	return u.holders("the PVC is ReadWriteOnce, and is used by pod ")
}

// missingPlugin says if the volume's driver doesn't run on the pod's node.
func (u use) missingPlugin() string {
	if u.pv == nil || u.pv.Spec.CSI == nil {
		return ""
	}
	driver := u.pv.Spec.CSI.Driver
	node := u.CSINodes.seen()[u.pod.Spec.NodeName]
	if node == nil || slices.ContainsFunc(node.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == driver }) {
		return ""
	}
	return fmt.Sprintf("driver %s is not registered on node %s: check the driver's node plugin there", driver, node.Name)
}

// The events of a pod name a volume by its PersistentVolume, or by its name in the pod.
var (
	namedVolume      = regexp.MustCompile(`for volume "([^"]+)"`)
	unmountedVolumes = regexp.MustCompile(`unmounted volumes=\[([^\]]*)\]`)
)

// otherVolumes returns the volumes that an event of the pod is about, except that of the PVC.
func (u use) otherVolumes(event *corev1.Event) []string {
	isOther := func(name string) bool { return name != u.pvc.Spec.VolumeName && !u.isOwn(name) }
	for _, pattern := range []*regexp.Regexp{unmountedVolumes, namedVolume} {
		if match := pattern.FindStringSubmatch(event.Message); match != nil {
			return filter(strings.Fields(match[1]), isOther)
		}
	}

	// The wording is unfamiliar, so any mention of another volume counts.
	var named []string
	for _, v := range u.pod.Spec.Volumes {
		claim, _ := u.claim(u.pod.Namespace, ClaimName(u.pod, &v))
		namesPV := claim != nil && mentions(event.Message, claim.Spec.VolumeName)
		if namesPV || mentions(event.Message, v.Name) {
			named = append(named, v.Name)
		}
	}
	return filter(named, isOther)
}

// isOwn reports whether the pod's volume of that name is the PVC.
func (u use) isOwn(name string) bool {
	return slices.ContainsFunc(u.pod.Spec.Volumes, func(v corev1.Volume) bool {
		return v.Name == name && ClaimName(u.pod, &v) == u.pvc.Name
	})
}
