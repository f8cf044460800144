package explain

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/status"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// unready makes the pod Running, with one container in that state.
func (s *scene) unready(container corev1.ContainerStatus) {
	container.Name = "main"
	s.pod.Spec.NodeName = "node-a"
	s.pod.Status = corev1.PodStatus{
		Phase:             corev1.PodRunning,
		Conditions:        []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionFalse, LastTransitionTime: hoursAgo(11)}},
		ContainerStatuses: []corev1.ContainerStatus{container},
	}
}

func rebooted(s *scene) {
	s.unready(corev1.ContainerStatus{State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{Reason: "Unknown", ExitCode: 255}}})
}

func crashing(s *scene) {
	crash := &corev1.ContainerStateTerminated{ExitCode: 1, Message: "No space left `on` device", StartedAt: hoursAgo(1)}
	s.unready(corev1.ContainerStatus{
		State:                corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}},
		LastTerminationState: corev1.ContainerState{Terminated: crash},
	})
}

func warned(reason, message string) func(*scene) {
	return func(s *scene) { s.event("Pod", "app", reason, message) }
}

func notCSI(s *scene) {
	s.pv.Spec.PersistentVolumeSource = corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/data"}}
	s.pv.Annotations = nil
}

func nodeDown(s *scene) { s.node.Status.Conditions[0].Status = corev1.ConditionUnknown }

func diskPressure(s *scene) {
	s.node.Spec.Taints = []corev1.Taint{{Key: corev1.TaintNodeDiskPressure, Effect: corev1.TaintEffectNoSchedule}}
}

// earlierVolume adds the volume old of an earlier PVC data, which waits for its delete delay.
func earlierVolume(key, value string) func(*scene) {
	return func(s *scene) {
		s.class.Annotations = map[string]string{wellknown.AnnDeleteDelay: "72h"}
		pv := fixture.PV("old").Class("fast").ProvisionedBy(driverName).BoundTo(shopClaim("data").UID("earlier").Obj()).Obj()
		pv.Spec.NodeAffinity = needs(key, value)
		pv.Status = corev1.PersistentVolumeStatus{Phase: corev1.VolumeReleased, LastPhaseTransitionTime: new(hoursAgo(1))}
		s.pv = put(s, "persistentvolumes", pv)
	}
}

func TestWarningsOfAPod(t *testing.T) {
	t.Parallel()
	expectAnswers(t, map[string]trouble{
		"a share that another pod uses too": {
			steps:     steps{configFails, func(s *scene) { s.addPod("old", "node-b", "data") }},
			args:      "shop/data --as=tenant",
			explains:  "configmap",
			neverSays: "pod old",
		},
		"a change of fsGroup": {
			steps:    steps{starting, warned("VolumePermissionChangeInProgress", "Setting volume ownership is taking longer")},
			explains: "Setting volume ownership",
		},
		"another volume that is not attached": {
			steps:     steps{attachFails, withCache, warned("FailedAttachVolume", `failed for volume "pv-cache" : busy`), func(s *scene) { s.attach("node-a") }},
			explains:  `"pv-cache" : busy`,
			neverSays: "no free slot",
		},
		"a pod without a node": {
			steps:    steps{unscheduled, warned("FailedScaleUp", "the zone is sold out")},
			explains: "Insufficient cpu.*sold out",
		},
		"the state comes first": {
			steps:     steps{configFails, warned("FailedScheduling", "no node"), func(s *scene) { s.attach("node-b") }},
			explains:  "still attached to node node-b.*configmap",
			neverSays: "FailedScheduling",
		},
	})
}

func TestPodsThatHaveStarted(t *testing.T) {
	t.Parallel()
	expectAnswers(t, map[string]trouble{
		"a mount after a reboot": {
			steps:     steps{mountFails, rebooted},
			explains:  "pod app is not ready on node node-a: FailedMount.*bad superblock",
			shows:     "Warning: .*bad superblock",
			neverSays: "are mounted",
			status:    StatusIdle,
		},
		"a Warning from before the pod was last ready": {
			steps:     steps{mountFails, rebooted, func(s *scene) { s.pod.Status.Conditions[0].LastTransitionTime = hoursAgo(1) }},
			explains:  "pod app is not ready",
			neverSays: "superblock|are mounted",
		},
		"a crash loop": {
			steps:     steps{mountFails, crashing, zoneLost},
			explains:  "volumes are mounted.*CrashLoopBackOff.*No space left 'on' device.*kubectl logs -n shop app -c main --previous",
			neverSays: "superblock|Warning",
			status:    StatusIdle,
		},
		"Terminating on a dead node": {
			steps:    steps{nodeDown, func(s *scene) { s.pod.DeletionTimestamp = new(hoursAgo(1)) }},
			explains: "pod app is still Terminating on node node-a: node node-a is not ready",
			shows:    "Warning: .*still Terminating",
			status:   StatusIdle,
		},
		"a finished pod holds the PVC": {
			steps: steps{func(s *scene) {
				s.claim.DeletionTimestamp = new(hoursAgo(1))
				s.pod.Status.Phase = corev1.PodSucceeded
			}},
			explains: "has finished, so if nobody needs the data, it can be deleted.*once its pods are gone, the data is erased",
			stuck:    true,
		},
	})
}

func TestAdviceFitsTheCause(t *testing.T) {
	t.Parallel()
	answers := func(message string) func(*scene) {
		return func(s *scene) { s.event(wellknown.KindClaim, "data", "ProvisioningFailed", message) }
	}
	const loss = "old is local to node retired, which no longer exists.*if the node returns"
	local := earlierVolume("topology.topolvm.io/node", "retired")
	expectAnswers(t, map[string]trouble{
		"disk pressure": {
			steps:    steps{unscheduled, diskPressure},
			explains: "node node-a has the taint node.kubernetes.io/disk-pressure:NoSchedule",
		},
		"two sidecars that don't name their driver": {
			steps: steps{unbound, tracksCapacity, func(s *scene) {
				delete(s.fixedCluster, "leases")
				delete(s.fixedCluster, "pods")
				put(s, "csinodes", fixture.CSINode("node-a", "csi.acme.io", nil))
				put(s, "storageclasses", fixture.Class("acme").Provisioner("csi.acme.io").Obj())
				for _, name := range []string{"acme-csi", "example-csi"} {
					d := put(s, "deployments", &appsv1.Deployment{ObjectMeta: inShop(name)})
					d.Spec.Template.Spec.Containers = []corev1.Container{{Name: "csi-provisioner", Args: []string{"--csi-address=/csi/csi.sock"}}}
				}
			}},
			explains: "might be in Deployment shop/example-csi",
			stuck:    true,
		},
		"a tolerated taint": {
			steps: steps{unscheduled, diskPressure, func(s *scene) {
				s.pod.Spec.Tolerations = []corev1.Toleration{{Operator: corev1.TolerationOpExists}}
			}},
			neverSays: "taint",
		},
		"an expansion without CSI": {
			steps:     steps{expanded, notCSI},
			explains:  "not a CSI volume",
			neverSays: "resizer|Nothing is stuck",
		},
		"a quota that is reported as Internal": {
			steps:    steps{unbound, earlierVolume("zone", "a"), answers("rpc error: code = Internal desc = volumes size limit exceeded (resource_limit_exceeded)")},
			explains: "1 released volume with 1Gi",
			shows:    "1 released volume with 1Gi",
			stuck:    true,
		},
		"a rate limit": {
			steps:     steps{unbound, earlierVolume("zone", "a"), answers("rpc error: code = Internal desc = rate limit exceeded")},
			neverSays: "1 released volume with",
			stuck:     true,
		},
		"a timeout on a lost node": {
			steps: steps{unbound, answers("(no response within 10s; if the driver needs longer, raise --timeout)"), func(s *scene) {
				s.claim.Annotations[wellknown.AnnSelectedNode] = "retired"
			}},
			shows:     "node retired no longer exists",
			neverSays: "--timeout",
			stuck:     true,
		},
		"an earlier volume on a lost node": {
			steps:     steps{local},
			explains:  loss,
			neverSays: "undelete pv/",
		},
		"that volume itself": {
			steps:     steps{local},
			args:      "pv/old",
			explains:  loss,
			neverSays: "undelete pv/",
		},
		"that volume with Retain": {
			steps:     steps{local, func(s *scene) { s.pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain }},
			args:      "pv/old",
			explains:  loss,
			neverSays: "undelete pv/",
		},
		"an earlier volume in an empty zone": {
			steps:    steps{earlierVolume("zone", "c")},
			explains: "undelete pv/old",
		},
	})
}

func TestStatusAndExplainAllAgree(t *testing.T) {
	t.Parallel()
	namespaceDeleted := func(hours time.Duration) func(*scene) {
		return func(s *scene) { s.fixedCluster["namespaces"][0].SetDeletionTimestamp(new(hoursAgo(hours))) }
	}
	twoZones := func(s *scene) {
		s.claim, s.pv = s.addBound("logs")
		s.pv.Spec.NodeAffinity = needs("zone", "b")
		s.pod.Spec.Volumes = volumesOf("data", "logs")
	}
	type result struct{ stuck, warns bool }
	for name, tc := range map[string]struct {
		steps steps
		want  result
	}{
		"a namespace that was just deleted": {steps{namespaceDeleted(0)}, result{}},
		"an hour later":                     {steps{namespaceDeleted(1)}, result{stuck: true}},
		"a new pod in a lost zone":          {steps{unscheduled, zoneLost, func(s *scene) { s.pod.CreationTimestamp = metav1.Now() }}, result{}},
		"an old pod in a lost zone":         {steps{unscheduled, zoneLost}, result{stuck: true}},
		"a lost zone without CSI":           {steps{unscheduled, zoneLost, notCSI}, result{warns: true}},
		"two zones":                         {steps{unscheduled, twoZones}, result{stuck: true}},
		"two zones without CSI":             {steps{unscheduled, notCSI, twoZones, notCSI}, result{warns: true}},
		"a failed mount":                    {steps{mountFails, rebooted}, result{warns: true}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene()
			for _, step := range tc.steps {
				step(s)
			}

			all := s.run(t, NewCommand, "-A")
			if got := (result{len(all.Items) > 0, len(all.Warnings) > 0}); got != tc.want {
				t.Errorf("explain -A: got %+v, want %+v", got, tc.want)
			}
			overview := s.run(t, status.NewCommand, "")
			if got := (result{overview.Verdict == "stuck", len(overview.Warnings) > 0}); got != tc.want {
				t.Errorf("status: got %+v, want %+v", got, tc.want)
			}
		})
	}
}
