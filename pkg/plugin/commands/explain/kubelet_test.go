package explain

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// The pods and events of these tests look like those of a real kubelet.

// ended makes the pod end in that phase some time ago.
func ended(phase corev1.PodPhase, ago time.Duration) func(*scene) {
	return func(s *scene) {
		exit := &corev1.ContainerStateTerminated{FinishedAt: metav1.NewTime(time.Now().Add(-ago))}
		s.unready(corev1.ContainerStatus{State: corev1.ContainerState{Terminated: exit}})
		s.pod.Status.Phase = phase
	}
}

func podDeleted(ago, grace time.Duration) func(*scene) {
	return func(s *scene) {
		s.pod.DeletionTimestamp = new(metav1.NewTime(time.Now().Add(grace - ago)))
		s.pod.DeletionGracePeriodSeconds = new(int64(grace.Seconds()))
	}
}

func unmountFails(s *scene) {
	ended(corev1.PodSucceeded, 10*time.Minute)(s)
	podDeleted(10*time.Minute, 30*time.Second)(s)
}

func pluginEvicted(s *scene) { put(s, "csinodes", fixture.CSINode("node-a", "other.example.com", nil)) }

func runningUnready(s *scene) {
	s.unready(corev1.ContainerStatus{State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: hoursAgo(12)}}})
}

func TestDeletedPods(t *testing.T) {
	t.Parallel()
	const (
		pod     = "pod/app -n shop"
		unmount = "pod app is still Terminating on node node-a: an unmount may be failing: .*kubelet's log"
		nothing = "Terminating|unmount|Warning"
	)
	expectAnswers(t, map[string]trouble{
		"a drain has evicted the node plugin first": {
			steps:     steps{mountFails, warned("Unhealthy", "an old probe"), unmountFails, pluginEvicted},
			args:      pod,
			explains:  unmount + ".*not registered on node node-a",
			shows:     "Warning: .*" + unmount,
			neverSays: "superblock|old probe",
			status:    StatusIdle,
		},
		"a failed pod within a long grace period": {
			steps:    steps{ended(corev1.PodFailed, 10*time.Minute), podDeleted(11*time.Minute, time.Hour)},
			explains: unmount,
			shows:    unmount,
		},
		"a tenant asks": {
			steps:    steps{unmountFails},
			args:     pod + " --as=tenant",
			explains: unmount,
		},
		"its replacement waits on another node": {
			steps: steps{unmountFails, func(s *scene) {
				s.pv.Spec.NodeAffinity = nil
				s.attach("node-a")
				s.addPod("next", "node-b", "data").Status.Phase = corev1.PodPending
			}},
			explains: `pod next has not started.*used by pod app on node node-a \(Terminating; an unmount`,
		},
		"it holds a deleted PVC": {
			steps:    steps{unmountFails, func(s *scene) { s.claim.DeletionTimestamp = new(hoursAgo(1)) }},
			explains: "still used by pod app.*an unmount",
			stuck:    true,
		},
		"a finalizer explains it": {
			steps:     steps{unmountFails, func(s *scene) { s.pod.Finalizers = []string{"example.com/hold"} }},
			explains:  "still Terminating.*example.com/hold",
			neverSays: "unmount",
		},
		"a dead node explains it": {
			steps:     steps{unmountFails, nodeDown},
			explains:  "still Terminating.*node-a is not ready",
			neverSays: "unmount",
		},
		"a container explains it": {
			steps:     steps{runningUnready, podDeleted(time.Hour, 0)},
			explains:  "containers have not stopped",
			neverSays: "unmount",
		},
		"a preStop hook hangs": {
			steps:     steps{runningUnready, podDeleted(6*time.Minute, time.Hour)},
			explains:  "pod app is still Terminating.*preStop hook, and its grace period ends in 5.m",
			shows:     "Warning: .*still Terminating",
			neverSays: "unmount",
			status:    StatusIdle,
		},
		"a preStop hook takes four minutes": {
			steps:     steps{runningUnready, podDeleted(4*time.Minute, time.Hour)},
			args:      pod,
			neverSays: nothing,
		},
		"a finished Job": {
			steps:     steps{ended(corev1.PodSucceeded, time.Hour)},
			args:      pod,
			neverSays: nothing,
		},
		"a finished Job that was just deleted": {
			steps:     steps{ended(corev1.PodSucceeded, time.Hour), podDeleted(0, 0)},
			args:      pod,
			neverSays: nothing,
		},
		"a rolling update has just killed the pod": {
			steps:     steps{ended(corev1.PodFailed, 0), podDeleted(10*time.Minute, 10*time.Minute)},
			args:      pod,
			neverSays: nothing,
		},
	})
}

var driverNotFound = warned("FailedMount", `MountVolume.MountDevice failed for volume "pv-data" : kubernetes.io/csi: attacher.MountDevice `+
	"failed to create newCsiDriverClient: driver name "+driverName+" not found in the list of registered CSI drivers")

func TestARunningContainerProvesTheMount(t *testing.T) {
	t.Parallel()
	asInitContainer := func(s *scene) {
		s.pod.Status = corev1.PodStatus{Phase: corev1.PodPending, InitContainerStatuses: s.pod.Status.ContainerStatuses}
	}
	expectAnswers(t, map[string]trouble{
		"an init container": {
			steps:     steps{runningUnready, asInitContainer, driverNotFound},
			explains:  "its volumes are mounted",
			neverSays: "not found|Warning",
		},
		"a container that isn't ready": {
			steps:     steps{runningUnready, driverNotFound},
			explains:  "its volumes are mounted",
			neverSays: "not found|Warning",
		},
	})
}

func attachError(message string) func(*scene) {
	return func(s *scene) {
		s.attach("node-a").Status = storagev1.VolumeAttachmentStatus{AttachError: &storagev1.VolumeError{Message: message}}
	}
}

func TestTheCauseIsSaidOnce(t *testing.T) {
	t.Parallel()
	const attach = `AttachVolume.Attach failed for volume "pv-data" : `
	awaitsDetach := warned("FailedAttachVolume", `Waiting for detach for volume "pv-data" Volume is already used by pod(s) old`)
	delayLost := func(s *scene) { s.event(wellknown.KindClaim, "data", "DeleteDelayLost", "its data will be deleted") }
	cannotCreate := func(s *scene) {
		waiting := &corev1.ContainerStateWaiting{Reason: "CreateContainerConfigError", Message: `secret "db" not found`}
		s.unready(corev1.ContainerStatus{State: corev1.ContainerState{Waiting: waiting}})
	}
	expectAnswers(t, map[string]trouble{
		"an attach error": {
			steps:     steps{starting, attachError("no free slot, request 71c0a93f"), warned("FailedAttachVolume", attach+"no free slot, request 0b55e21d")},
			explains:  "cannot be attached: no free slot",
			neverSays: "FailedAttachVolume",
		},
		"an aggregated event": {
			steps:     steps{starting, attachError("no free slot"), warned("FailedAttachVolume", "(combined from similar events): "+attach+"no free slot")},
			neverSays: "FailedAttachVolume",
		},
		"an earlier, different attach error": {
			steps:    steps{starting, attachError("timed out"), warned("FailedAttachVolume", attach+"磁盘已满")},
			explains: "timed out; FailedAttachVolume.*磁盘已满",
		},
		"a container that cannot be created": {
			steps:     steps{cannotCreate, warned("Failed", `Error: secret "db" not found`)},
			explains:  `secret "db" not found`,
			neverSays: "not found.*not found",
		},
		"a lost delay that Retain has made harmless": {
			steps:     steps{pvDeleted, retained, delayLost},
			neverSays: "DeleteDelayLost",
			stuck:     true,
		},
		"a tenant cannot see that PV": {
			steps:     steps{pvDeleted, delayLost},
			args:      "shop/data --as=tenant",
			explains:  "The sidecar warned: DeleteDelayLost",
			neverSays: "Another component",
			stuck:     true,
		},
		"a crash loop": {
			steps:     steps{crashing, warned("BackOff", "Back-off restarting failed container main in pod app_shop(app)")},
			neverSays: "Back-off restarting",
		},
		"a missing node plugin": {
			steps:     steps{starting, pluginEvicted, driverNotFound},
			explains:  "not registered",
			neverSays: "FailedMount",
		},
		"a volume on another node": {
			steps:     steps{starting, warned("FailedAttachVolume", `Multi-Attach error for volume "pv-data"`), func(s *scene) { s.attach("node-b") }},
			explains:  "still attached to node node-b",
			neverSays: "Multi-Attach",
		},
		"the same since Kubernetes 1.37": {
			steps:     steps{starting, awaitsDetach, func(s *scene) { s.attach("node-b") }},
			explains:  "still attached to node node-b",
			neverSays: "Waiting for detach",
		},
		"a tenant cannot see that attachment": {
			steps:    steps{starting, awaitsDetach, func(s *scene) { s.attach("node-b") }},
			args:     "shop/data --as=tenant",
			explains: `\(10h ago\): Waiting for detach`,
		},
		"a volume that has been detached": {
			steps:     steps{starting, awaitsDetach, func(s *scene) { s.attach("node-a") }},
			neverSays: "detach|still attached",
		},
		"the mount of the pod's other PVC": {
			steps:    steps{mountFails, withCache},
			args:     "shop/cache",
			explains: `for volume "pv-data" : bad superblock`,
			shows:    "but 1 warning.*2 PVCs have this problem",
		},
	})
}

func TestTheCauseOfAFailedMountComesEarly(t *testing.T) {
	t.Parallel()
	s := newScene()
	mountFails(s)

	page := s.run(t, NewCommand, "pod/app -n shop").page
	if first, _, _ := strings.Cut(page, "\n"); !strings.HasSuffix(first, "ago): bad superblock") {
		t.Errorf("the first line is %q, want the cause without a preamble", first)
	}
}
