package explain

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// perNode replaces the sidecar with one on each node. That of node-a crashes.
func perNode(flags ...string) func(*scene) {
	return func(s *scene) {
		sidecarGone(s)
		for _, node := range s.fixedCluster["nodes"] {
			name := node.GetName()
			node.GetLabels()[corev1.LabelHostname] = name

			pod := put(s, "pods", &corev1.Pod{Namespace: "storage", Name: "plugin-" + name})
			pod.OwnerReferences = []metav1.OwnerReference{{Kind: "DaemonSet", Name: "plugin", Controller: new(true)}}
			pod.Spec.NodeName = name
			pod.Spec.Containers = []corev1.Container{
				{Name: "csi-provisioner", Args: append([]string{"--node-deployment"}, flags...)},
				{Name: "driver", Args: []string{"--drivername=" + driverName}},
			}

			sidecar := corev1.ContainerStatus{Name: "csi-provisioner", Ready: name != "node-a"}
			if !sidecar.Ready {
				sidecar.State.Waiting = &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}
			}
			pod.Status = corev1.PodStatus{Phase: corev1.PodRunning, ContainerStatuses: []corev1.ContainerStatus{sidecar}}
		}
	}
}

func localTo(node string) func(*scene) {
	return func(s *scene) { s.pv.Spec.NodeAffinity = needs(corev1.LabelHostname, node) }
}

func TestTheSidecarOfTheOwnNodeIsJudged(t *testing.T) {
	t.Parallel()
	const (
		pv    = "pv/pv-data"
		crash = "the sidecar is down: .*plugin-node-a"
		gone  = `its node \(kubernetes.io/hostname=retired\) no longer exists`
	)
	madeOnA := func(s *scene) {
		s.pv.Spec.CSI.VolumeAttributes = map[string]string{wellknown.AttributeIdentity: "1-2-" + driverName + "-node-a"}
	}
	expectAnswers(t, map[string]trouble{
		"a PVC of the crashing sidecar": {
			steps:    steps{perNode(), awaitingPod, func(s *scene) { s.claim.Annotations[wellknown.AnnSelectedNode] = "node-a" }},
			explains: crash + ".*Next, run kubectl",
			shows:    crash,
			status:   StatusBlocked,
			stuck:    true,
		},
		"a deletion of the crashing sidecar": {
			steps:    steps{perNode(), released, localTo("node-a")},
			args:     pv,
			explains: crash + ".*Next, run kubectl",
			shows:    crash,
			status:   StatusBlocked,
			stuck:    true,
		},
		"a deletion of the other sidecar": {
			steps:     steps{perNode(), released, localTo("node-b")},
			args:      pv,
			shows:     "1 waiting InProgress",
			neverSays: "is down",
		},
		"the only node of a zone": {
			steps:    steps{perNode(), released, madeOnA},
			args:     pv,
			explains: crash,
			stuck:    true,
		},
		"another node of the zone can delete it": {
			steps:     steps{perNode(), released, madeOnA, func(s *scene) { s.fixedCluster["nodes"][1].GetLabels()["zone"] = "a" }},
			args:      pv,
			shows:     "1 waiting InProgress",
			neverSays: "is down",
		},
		"a label that differs from the node's name": {
			steps:    steps{perNode(), released, localTo("a"), func(s *scene) { s.node.Labels[corev1.LabelHostname] = "a" }},
			args:     pv,
			explains: crash,
			stuck:    true,
		},
		"a node that is gone": {
			steps:     steps{perNode(), released, localTo("retired")},
			args:      pv,
			explains:  gone + ".*--node-deployment-cleanup",
			shows:     gone,
			neverSays: "will be removed",
			status:    StatusBlocked,
			stuck:     true,
		},
		"no sidecar is left for the cleanup": {
			steps:     steps{func(s *scene) { s.fixedCluster["nodes"] = s.fixedCluster["nodes"][:1] }, perNode("--node-deployment-cleanup"), released, localTo("retired")},
			args:      pv,
			explains:  crash,
			neverSays: "cleanup",
			stuck:     true,
		},
		"the grace period of the cleanup": {
			steps:    steps{perNode("--node-deployment-cleanup"), released, localTo("retired")},
			args:     pv,
			explains: "is waiting: " + gone + ".*will be removed",
			shows:    "will be removed",
		},
	})
}
