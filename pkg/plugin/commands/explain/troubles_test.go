package explain

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/status"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

type steps []func(*scene)

// trouble is a situation, and what both commands must say about it. The texts are patterns.
type trouble struct {
	steps steps
	// args are those of explain, by default shop/data.
	args string
	// explains must be in the output of explain, shows in that of status, and neverSays in neither.
	explains, shows, neverSays string
	// status is that of explain, and empty if it doesn't matter.
	status Status
	stuck  bool
}

func expectAnswers(t *testing.T, troubles map[string]trouble) {
	t.Helper()
	for name, tc := range troubles {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene()
			for _, step := range tc.steps {
				step(s)
			}

			explained := s.run(t, NewCommand, cmp.Or(tc.args, "shop/data"))
			overview := s.run(t, status.NewCommand, "")
			explained.expect(t, tc.explains)
			overview.expect(t, tc.shows)
			if said := regexp.MustCompile(tc.neverSays).FindString(query.OneLine(explained.page + overview.page)); said != "" {
				t.Errorf("the output says %q", said)
			}
			if tc.status != "" && explained.Status != tc.status {
				t.Errorf("got status %s, want %s", explained.Status, tc.status)
			}
			if want := map[bool]string{false: "ok", true: "stuck"}[tc.stuck]; overview.Verdict != want {
				t.Errorf("got verdict %s, want %s", overview.Verdict, want)
			}
			if all := s.run(t, NewCommand, "-A"); !slices.Equal(all.Warnings, overview.Warnings) {
				t.Errorf("explain -A warns %q, and status %q", all.Warnings, overview.Warnings)
			}
		})
	}
}

func TestPodsWithoutANode(t *testing.T) {
	t.Parallel()
	expectAnswers(t, map[string]trouble{
		"a running pod": {
			explains:  "is not waiting for anything",
			shows:     `^Nothing is stuck\.`,
			neverSays: "Warning",
			status:    StatusIdle,
		},
		"a lost zone": {
			steps:     steps{unscheduled, zoneLost},
			explains:  "^PVC shop/data is bound, but pod app cannot reach the volume, which needs a node with zone=a, and there is no such node; pod app",
			shows:     "Stuck: 1 pod.*NoNodeForVolume, oldest shop/app.*zone=a",
			neverSays: "delete that PVC",
			status:    StatusBlocked,
			stuck:     true,
		},
		"a lost zone in the first minutes": {
			steps:    steps{unscheduled, zoneLost, func(s *scene) { s.pod.CreationTimestamp = metav1.Now() }},
			explains: "is bound, but.*zone=a",
			shows:    "1 waiting NoNodeForVolume",
			status:   StatusIdle,
		},
		"a lost zone for a tenant": {
			steps:    steps{unscheduled, zoneLost},
			args:     "shop/data --as=tenant",
			explains: "is bound, but pod app cannot be scheduled: 0/2 nodes",
			status:   StatusIdle,
			stuck:    true,
		},
		"a pod that selects another zone": {
			steps:    steps{unscheduled, selecting("zone", "b")},
			explains: "zone=a, and pod app selects only other nodes",
			status:   StatusBlocked,
			stuck:    true,
		},
		"a pod that selects another zone without nodes": {
			steps:    steps{unscheduled, selecting("zone", "c")},
			explains: "zone=a, and pod app selects only other nodes",
			status:   StatusBlocked,
			stuck:    true,
		},
		"a full zone": {
			steps:    steps{unscheduled},
			explains: "is bound, but pod app.*Insufficient cpu.*zone=a",
			shows:    "1 warning needs attention. Warning: PVC shop/data is bound, but.*Insufficient cpu",
			status:   StatusIdle,
		},
		"a full zone in the first minutes": {
			steps:     steps{unscheduled, func(s *scene) { s.pod.CreationTimestamp = metav1.Now() }},
			explains:  "Insufficient cpu",
			neverSays: "Warning",
		},
		"a cordoned node": {
			steps:    steps{unscheduled, func(s *scene) { s.node.Spec.Unschedulable = true }},
			explains: "node node-a is cordoned",
			status:   StatusIdle,
		},
		"a pod that waits for an autoscaler": {
			steps:     steps{unscheduled, selecting("pool", "gpu")},
			explains:  "no node matches the pod's own nodeSelector",
			neverSays: "zone=a",
			status:    StatusIdle,
		},
		"an impossible pod affinity": {
			steps: steps{unscheduled, func(s *scene) {
				terms := []corev1.PodAffinityTerm{{TopologyKey: "rack"}}
				s.pod.Spec.Affinity = &corev1.Affinity{PodAffinity: &corev1.PodAffinity{RequiredDuringSchedulingIgnoredDuringExecution: terms}}
			}},
			explains:  "is bound, but pod app cannot be scheduled",
			neverSays: "needs a node",
			status:    StatusIdle,
		},
		"a gated pod": {
			steps: steps{unscheduled, zoneLost, func(s *scene) {
				s.pod.Spec.SchedulingGates = []corev1.PodSchedulingGate{{Name: "example.com/queue"}}
			}},
			explains:  "example.com/queue",
			neverSays: "Warning",
			status:    StatusIdle,
		},
		"the pod's other volume": {
			steps: steps{unscheduled, func(s *scene) {
				_, pv := s.addBound("logs")
				pv.Spec.NodeAffinity = needs("host", "gone")
				s.pod.Spec.Volumes = volumesOf("data", "logs")
			}},
			explains:  "also needs PVC logs, whose volume needs a node with host=gone",
			shows:     "explain -n shop logs",
			neverSays: "zone=a",
			status:    StatusIdle,
			stuck:     true,
		},
		"ReadWriteOncePod": {
			steps: steps{unscheduled, func(s *scene) {
				s.claim.Spec.AccessModes[0] = corev1.ReadWriteOncePod
				s.addPod("first", "node-a", "data")
			}},
			explains: "ReadWriteOncePod, and is used by pod first on node node-a",
		},
		"allowedTopologies": {
			steps: steps{awaitingPod, func(s *scene) {
				s.class.AllowedTopologies = fixture.Class("").Allow("zone", "c").Obj().AllowedTopologies
			}},
			explains: "allowedTopologies of StorageClass fast, it needs a node with zone=c",
			shows:    "allowedTopologies",
			stuck:    true,
		},
		"no published capacity": {
			steps:    steps{awaitingPod, tracksCapacity},
			explains: "--enable-capacity",
			shows:    "--enable-capacity",
			stuck:    true,
		},
		"enough capacity": {
			steps:     steps{awaitingPod, tracksCapacity, publishes("1Gi")},
			explains:  "Insufficient cpu",
			neverSays: "capacity|room",
			stuck:     true,
		},
		"capacity that a delete delay holds": {
			steps: steps{awaitingPod, tracksCapacity, publishes("1Mi"), func(s *scene) {
				s.class.Annotations = map[string]string{wellknown.AnnDeleteDelay: "72h"}
				s.pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "shop", Name: "old", UID: "old"}
				s.pv.Status = corev1.PersistentVolumeStatus{Phase: corev1.VolumeReleased, LastPhaseTransitionTime: new(hoursAgo(1))}
				put(s, "persistentvolumes", s.pv)
			}},
			explains: "has room for 1Gi.*1 released volume with 1Gi is waiting for a delete delay",
			shows:    "1 released volume with 1Gi",
			stuck:    true,
		},
	})
}

func TestPodsOnANode(t *testing.T) {
	t.Parallel()
	expectAnswers(t, map[string]trouble{
		"the previous node": {
			steps: steps{starting, func(s *scene) {
				s.attach("node-b")
				s.addPod("old", "node-b", "data")
			}},
			explains: "still attached to node node-b.*pod old",
			shows:    "still attached to node node-b",
			status:   StatusIdle,
		},
		"a shared volume on another node": {
			steps: steps{mountFails, func(s *scene) {
				s.attach("node-b")
				s.claim.Spec.AccessModes[0] = corev1.ReadWriteMany
			}},
			explains:  "bad superblock",
			neverSays: "node-b",
		},
		"an attach error without events": {
			steps: steps{starting, func(s *scene) {
				s.attach("node-a").Status = storagev1.VolumeAttachmentStatus{AttachError: &storagev1.VolumeError{Message: "no free slot"}}
			}},
			explains: "cannot be attached: no free slot",
		},
		"another node and a driver that never attaches": {
			steps:     steps{starting, func(s *scene) { s.addPod("old", "node-b", "data") }},
			explains:  "it has no current Warning",
			neverSays: "pod old",
		},
		"no attacher": {
			steps:    steps{starting, func(s *scene) { s.attach("node-a").Status.Attached = false }},
			explains: "external-attacher",
		},
		"an attach error for a tenant": {
			steps:    steps{attachFails},
			args:     "shop/data --as=tenant",
			explains: "no free slot",
		},
		"a cured attach error": {
			steps:     steps{attachFails, func(s *scene) { s.attach("node-a") }},
			explains:  "it has no current Warning",
			neverSays: "no free slot",
		},
		"a cured attach error for a tenant": {
			steps: steps{attachFails, func(s *scene) {
				s.event("Pod", "app", "SuccessfulAttachVolume", `AttachVolume.Attach succeeded for volume "pv-data"`).Type = corev1.EventTypeNormal
			}},
			args:      "shop/data --as=tenant",
			explains:  "it has no current Warning",
			neverSays: "no free slot",
		},
		"a cured attach error and a wrong image": {
			steps: steps{attachFails, func(s *scene) {
				state := corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ImagePullBackOff"}}
				s.pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", State: state}}
			}},
			explains:  "its volumes are mounted; container main is in ImagePullBackOff",
			neverSays: "no free slot|Warning",
		},
		"a failed mount": {
			steps:    steps{mountFails},
			explains: `is bound, but pod app has not started on node node-a: FailedMount \(10h ago\).*bad superblock`,
			shows:    "Warning: .*bad superblock",
			status:   StatusIdle,
		},
		"a cured mount and a slow pull": {
			steps:     steps{mountFails, func(s *scene) { s.event("Pod", "app", "Pulling", "Pulling image").Type = corev1.EventTypeNormal }},
			explains:  "its volumes are mounted",
			neverSays: "superblock",
		},
		"an earlier pod's failed mount": {
			steps:     steps{mountFails, func(s *scene) { s.pod.UID = "successor" }},
			explains:  "it has no current Warning",
			neverSays: "superblock",
		},
		"a ConfigMap's newer Warning": {
			steps:    steps{mountFails, configFails},
			explains: `\(9h ago\).*configmap.*\(10h ago\).*bad superblock`,
		},
		"only a ConfigMap's Warning": {
			steps:    steps{configFails},
			explains: `configmap "x" not found`,
		},
		"a newer timeout": {
			steps: steps{mountFails, func(s *scene) {
				s.event("Pod", "app", "FailedMount", "unmounted volumes=[data], unattached volumes=[]: timed out")
			}},
			explains: "bad superblock",
		},
		"no node plugin": {
			steps:    steps{starting, func(s *scene) { put(s, "csinodes", fixture.CSINode("node-a", "other", nil)) }},
			explains: "is not registered on node node-a",
		},
		"a block volume under volumeMounts": {
			steps: steps{starting, func(s *scene) {
				s.claim.Spec.VolumeMode = new(corev1.PersistentVolumeBlock)
				s.pod.Spec.Containers = []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "data"}}}}
			}},
			explains: "volumeMode Block",
		},
	})
}

func TestExpansions(t *testing.T) {
	t.Parallel()
	expectAnswers(t, map[string]trouble{
		"an error in an event": {
			steps:     steps{expanded, resizeFails},
			explains:  "is bound, but its expansion from 1Gi to 2Gi fails.*the pool is full",
			shows:     "Warning: .*the pool is full",
			neverSays: "Another component",
			status:    StatusIdle,
		},
		"an error in a condition": {
			steps: steps{expanded, func(s *scene) {
				s.claim.Status.Conditions = []corev1.PersistentVolumeClaimCondition{
					{Type: corev1.PersistentVolumeClaimControllerResizeError, Status: corev1.ConditionTrue, Message: "too large"},
				}
			}},
			explains: "from 1Gi to 2Gi fails: too large",
		},
		"a cured error": {
			steps:     steps{resizeFails},
			explains:  "is not waiting for anything",
			neverSays: "the pool is full",
		},
		"a static volume that was always too small": {
			steps:     steps{expanded, func(s *scene) { s.class.AllowVolumeExpansion = nil }},
			explains:  "has 1Gi instead of the requested 2Gi",
			neverSays: "resizer|Warning",
		},
		"no resizer": {
			steps:    steps{expanded},
			explains: "from 1Gi to 2Gi has not begun.*external-resizer",
		},
		"no pod": {
			steps: steps{expanded, resizeFails, unused, func(s *scene) {
				s.claim.Status.Conditions = []corev1.PersistentVolumeClaimCondition{
					{Type: corev1.PersistentVolumeClaimFileSystemResizePending, Status: corev1.ConditionTrue, LastTransitionTime: hoursAgo(9)},
				}
			}},
			explains:  "finishes when a pod mounts",
			neverSays: "the pool is full|Warning",
		},
	})
}

func TestNearMisses(t *testing.T) {
	t.Parallel()
	expectAnswers(t, map[string]trouble{
		"another class": {
			steps:    steps{ofClass(new("manual")), available(fixture.PV("mine").Class("nfs"))},
			explains: `^PVC shop/data is blocked: [^.]*"?manual.* Notes .*PersistentVolume mine is Available, but it has the storageClassName "nfs"`,
			shows:    "the StorageClasses are fast; PersistentVolume mine",
			status:   StatusBlocked,
			stuck:    true,
		},
		"another size": {
			steps:    steps{unbound, driverFails, available(fixture.PV("mine").Class("fast").Size("1G"))},
			explains: "mine is Available, but it has 1G, and the PVC requests 1Gi; invalid parameter",
			status:   StatusFailing,
			stuck:    true,
		},
		"another access mode": {
			steps:    steps{ofClass(new("manual")), available(fixture.PV("mine").Class("manual")), func(s *scene) { s.pv.Spec.AccessModes[0] = corev1.ReadOnlyMany }},
			explains: "mine is Available, but it has the access modes",
			stuck:    true,
		},
		"another volume mode": {
			steps:    steps{ofClass(new("manual")), available(fixture.PV("mine").Class("manual").Block())},
			explains: "mine is Available, but it has the volume mode Block",
			stuck:    true,
		},
		"a selector": {
			steps: steps{unbound, available(fixture.PV("mine").Class("fast")), func(s *scene) {
				s.claim.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"disk": "1"}}
				s.event(wellknown.KindClaim, "data", "ProvisioningFailed", "remove spec.selector")
			}},
			explains:  "mine is Available, but it has the labels {}, and the PVC's selector is {disk=1}",
			neverSays: "spec.selector",
			stuck:     true,
		},
		"a named PV": {
			steps:    steps{unbound, available(fixture.PV("mine")), func(s *scene) { s.claim.Spec.VolumeName = "mine" }},
			explains: `mine, which spec.volumeName names, does not fit: it has the storageClassName ""`,
			stuck:    true,
		},
		"a local PV of no node": {
			steps: steps{awaitingPod, available(fixture.PV("mine").Class("fast")), func(s *scene) {
				s.class.Provisioner = "kubernetes.io/no-provisioner"
				s.claim.Annotations = nil
				s.pv.Spec.NodeAffinity = needs("host", "typo")
			}},
			explains: "mine is Available, but its nodeAffinity needs a node with host=typo",
		},
		"a healthy PVC": {
			steps:     steps{awaitingPod, unused, available(fixture.PV("mine").Class("fast").Block())},
			explains:  "no pod uses the PVC",
			neverSays: "Available",
		},
		"an unrelated PV": {
			steps:     steps{unbound, driverFails, available(fixture.PV("mine").Class("nfs").Block())},
			explains:  "is failing: invalid parameter",
			neverSays: "Available",
			stuck:     true,
		},
		"a spare disk of another class": {
			steps: steps{ofClass(nil), available(fixture.PV("spare").Class("local")), func(s *scene) {
				put(s, "storageclasses", fixture.Class("local").Provisioner("kubernetes.io/no-provisioner").Obj())
			}},
			explains: "no StorageClass is the default.*spare is Available",
			stuck:    true,
		},
		"a misspelled class": {
			steps:     steps{ofClass(new("fsat")), available(fixture.PV("spare").Class("nfs"))},
			neverSays: "Available",
			explains:  "StorageClass fast has a similar name",
			stuck:     true,
		},
		"an empty class for a tenant": {
			steps:    steps{ofClass(new(""))},
			args:     "shop/data --as=tenant",
			explains: "turns off provisioning",
			stuck:    true,
		},
		"nearly a default class": {
			steps: steps{ofClass(nil), func(s *scene) {
				s.class.Annotations = map[string]string{"storageclass.kubernetes.io/is-default-class": "True"}
			}},
			explains: `no StorageClass is the default: fast has the annotation .*"True"`,
			stuck:    true,
		},
		"a misspelled PVC": {
			steps:    steps{unscheduled, func(s *scene) { s.pod.Spec.Volumes = volumesOf("dta") }},
			args:     "shop/dta",
			explains: "not found pod app is waiting for it PVC data has a similar name",
			shows:    "PVC shop/dta does not exist: pod app",
		},
		"a copied PVC": {
			steps:    steps{unbound, func(s *scene) { s.claim.Status.Phase = corev1.ClaimLost }},
			explains: "stays Lost until it is recreated without the annotation pv.kubernetes.io/bind-completed.*erases no data",
			shows:    "bind-completed",
			status:   StatusBlocked,
			stuck:    true,
		},
		"a refused binding": {
			steps:    steps{unbound, func(s *scene) { put(s, "persistentvolumes", s.pv).Name = "pvc-data" }},
			explains: "log of kube-controller-manager: an admission webhook",
			shows:    "admission webhook",
			stuck:    true,
		},
	})
}

func TestRefusals(t *testing.T) {
	t.Parallel()
	expectAnswers(t, map[string]trouble{
		"a policy and a StatefulSet's PVC": {
			steps:    steps{refusedSet("create Claim disk-db-0 for Pod db-0: denied")},
			args:     "shop/disk-db-0",
			explains: "StatefulSet db cannot create it: .*denied",
			shows:    "PVC shop/disk-db-0 does not exist: StatefulSet db cannot create it",
		},
		"a quota and a StatefulSet's PVC": {
			steps:    steps{refusedSet("create Claim disk-db-0 for Pod db-0: " + quotaSays), quotaOf("2Gi")},
			args:     "shop/disk-db-0",
			explains: "StatefulSet db cannot create it: .*exceeded quota",
			shows:    "exceeded quota",
		},
		"a raised quota": {
			steps:     steps{refusedSet("create Claim disk-db-0 for Pod db-0: " + quotaSays), quotaOf("5Gi")},
			args:      "shop/disk-db-0",
			explains:  "StatefulSet db has not created it yet",
			neverSays: "quota",
		},
		"a PVC that was created after all": {
			steps:     steps{refusedSet("create Claim disk-db-0 for Pod db-0: " + quotaSays), quotaOf("2Gi"), func(s *scene) { s.addBound("disk-db-0") }},
			args:      "shop/disk-db-0",
			explains:  "is not waiting for anything",
			neverSays: "quota",
		},
		"a StatefulSet's pod": {
			steps:    steps{refusedSet("create Pod db-0: denied"), func(s *scene) { s.addBound("disk-db-0") }},
			args:     "shop/disk-db-0",
			explains: "is bound, but StatefulSet db cannot create pod db-0: .*denied",
			status:   StatusIdle,
		},
		"a Deployment's pod": {
			steps:     steps{awaitingPod, unused, refusedDeployment(corev1.PodSpec{Volumes: volumesOf("data")}, quotaSays), quotaOf("2Gi")},
			explains:  "Deployment web cannot create a pod: .*exceeded quota",
			shows:     "Warning: .*exceeded quota",
			neverSays: "no pod uses",
		},
		"a deleted quota": {
			steps:     steps{awaitingPod, unused, refusedDeployment(corev1.PodSpec{Volumes: volumesOf("data")}, quotaSays)},
			explains:  "Deployment web has not created a pod yet",
			neverSays: "quota",
		},
		"an unrelated Deployment": {
			steps:     steps{awaitingPod, unused, refusedDeployment(corev1.PodSpec{Volumes: volumesOf("other")}, quotaSays), quotaOf("2Gi")},
			explains:  "no pod uses the PVC",
			neverSays: "quota|Deployment web",
		},
		"a Job's pod": {
			steps: steps{unused, func(s *scene) {
				put(s, "jobs", &batchv1.Job{ObjectMeta: inShop("backup")}).Spec.Template.Spec.Volumes = volumesOf("data")
				s.event("Job", "backup", "FailedCreate", "denied")
			}},
			explains: "Job backup cannot create a pod: .*denied",
		},
		"the driver's pods": {
			steps: steps{unbound, func(s *scene) {
				delete(s.fixedCluster, "leases")
				delete(s.fixedCluster, "pods")
				sidecar := corev1.Container{Name: "csi-provisioner", Args: []string{"--csi-address=/" + driverName + "/csi.sock"}}
				refusedDeployment(corev1.PodSpec{Containers: []corev1.Container{sidecar}}, "violates PodSecurity")(s)
			}},
			explains: "has no pod: violates PodSecurity",
			shows:    "has no pod: violates PodSecurity",
			stuck:    true,
		},
	})
}

func TestAnswersThatInviteADeletion(t *testing.T) {
	t.Parallel()
	expectAnswers(t, map[string]trouble{
		"a deleted Bound PV": {
			steps:     steps{pvDeleted},
			args:      "pv/pv-data",
			explains:  "stays while PVC shop/data exists; once that PVC is gone, the data is erased immediately.*kubectl patch pv pv-data",
			shows:     "stays while PVC shop/data exists; once that PVC is gone, the data is erased immediately.*kubectl patch pv pv-data",
			neverSays: "will be released",
			stuck:     true,
		},
		"its PVC": {
			steps:    steps{pvDeleted},
			explains: "is bound, but its PersistentVolume pv-data was deleted",
			status:   StatusIdle,
			stuck:    true,
		},
		"a deleted Bound PV with Retain": {
			steps: steps{pvDeleted, func(s *scene) {
				s.pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
			}},
			args:      "pv/pv-data",
			explains:  "stays while PVC shop/data exists.*the data stays",
			neverSays: "is erased|policy is",
			stuck:     true,
		},
		"a Terminating namespace": {
			steps: steps{func(s *scene) {
				s.fixedCluster["namespaces"][0].SetDeletionTimestamp(new(hoursAgo(1)))
				s.pod.DeletionTimestamp = new(hoursAgo(1))
				s.node.Status.Conditions[0].Status = corev1.ConditionUnknown
			}},
			explains: "namespace is being deleted, and is waiting for pod app.*node node-a is not ready.*erased",
			shows:    "NamespaceTerminating.*pod app.*the data is erased immediately",
			status:   StatusBlocked,
			stuck:    true,
		},
	})
}

func TestQuotedTextStaysText(t *testing.T) {
	t.Parallel()
	const message = "100%s \x1b[2J\nrun `kubectl get pods` now"
	for name, step := range map[string]func(*scene){
		"the scheduler": func(s *scene) {
			unscheduled(s)
			s.pod.Status.Conditions[0].Message = message
		},
		"the kubelet": func(s *scene) {
			starting(s)
			s.event("Pod", "app", "FailedMount", message)
		},
		"any Warning": func(s *scene) {
			rebooted(s)
			s.event("Pod", "app", "Unusual", message)
		},
		"a webhook": refusedDeployment(corev1.PodSpec{Volumes: volumesOf("data")}, message),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene()
			step(s)
			for _, r := range []reply{s.run(t, NewCommand, "shop/data"), s.run(t, NewCommand, "-A"), s.run(t, status.NewCommand, "")} {
				r.expect(t, regexp.QuoteMeta(`100%s \x1b[2J run 'kubectl get pods' now`))
			}
		})
	}
}

// crowded returns a scene with n more unschedulable pods, each with a PVC in a namespace of its own.
// The step applies to each of them.
func crowded(n int, step func(*scene)) *scene {
	s := newScene()
	for i := range n {
		name := fmt.Sprintf("tenant-%d", i)
		put(s, "namespaces", &corev1.Namespace{Name: name})
		s.claim, s.pv = s.addBound(name)
		s.pod = s.addPod(name, "", name)
		s.claim.Namespace = name
		s.pv.Spec.ClaimRef.Namespace = name
		s.pod.Namespace = name
		unscheduled(s)
		step(s)
	}
	return s
}

func TestRequestsDoNotGrowWithThePods(t *testing.T) {
	t.Parallel()
	for name, step := range map[string]func(*scene){
		"a full zone":  func(*scene) {},
		"unbound PVCs": awaitingPod,
		"no capacity": func(s *scene) {
			awaitingPod(s)
			if s.fixedCluster["csidrivers"] == nil {
				tracksCapacity(s)
				capacityFails(s)
			}
		},
		"failed mounts": func(s *scene) {
			rebooted(s)
			s.event("Pod", s.pod.Name, "FailedMount", "timed out")
		},
		"a lost zone": func(s *scene) {
			zoneLost(s)
			// Whether such a class rebinds depends on the age of each namespace.
			s.class.Annotations = map[string]string{wellknown.AnnDeleteDelay: "72h", wellknown.AnnRebind: "true"}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for args, command := range map[string]func(*options.Options) query.Command{"-A": NewCommand, "": status.NewCommand} {
				few := crowded(5, step).run(t, command, args)
				many := crowded(500, step).run(t, command, args)
				many.expect(t, "tenant-0")
				t.Logf("%q: %d requests with 5 pods, %d with 500", args, few.requests, many.requests)
				if many.requests > few.requests+10 {
					t.Error("the number of requests grows with the pods")
				}
			}
		})
	}
}

func TestALostZoneDoesNotHidePendingPVCs(t *testing.T) {
	t.Parallel()
	s := crowded(maxExplained+5, zoneLost)
	put(s, "persistentvolumeclaims", shopClaim("newest").Obj()).CreationTimestamp = metav1.Now()

	r := s.run(t, NewCommand, "-A")
	r.expect(t, "shop newest .* 5 newer PVCs are not shown")
	if len(r.Items) != maxExplained+1 {
		t.Errorf("got %d items, want %d", len(r.Items), maxExplained+1)
	}
}
