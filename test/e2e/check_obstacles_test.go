package e2e

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/check"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

func claimFails(cause string) func(*environment) {
	return func(s *environment) { s.mustFail("data", fixture.Claim("data").Class(s.defaultClass()), cause) }
}

// obstacleCases have all rights, and a fault in a class, the nodes or the pod spec.
func obstacleCases() map[string]workloadCase {
	const (
		yes, no, unknown = check.Yes, check.No, check.Undecided
		topology         = "CREATE_DELETE_VOLUME,VOLUME_ACCESSIBILITY_CONSTRAINTS"
		ownPort          = " --http-endpoint=:8080"
	)
	zone := map[string]string{zoneKey: "a"}
	zoned, announcing := memdriver.Config{Topology: zone}, memdriver.Config{Habits: memdriver.Habits{AlwaysTopology: true}}
	immediate := []string{"--immediate-topology"}
	noTopology := claimFails("no available topology")
	withoutKeys := func(s *environment) { s.createNode(s.Namespace, map[string]string{}) }
	samePort := func(pod *corev1.PodSpec) { pod.InitContainers[0].Ports = []corev1.ContainerPort{{ContainerPort: 8080}} }
	takePort := func(s *environment, o *sidecar.Options) {
		driver := must[net.Listener](s.t)(net.Listen("tcp", "127.0.0.1:0"))
		s.t.Cleanup(func() { _ = driver.Close() })
		o.Args = append(o.Args, "--http-endpoint="+driver.Addr().String())
	}
	return map[string]workloadCase{
		"topology and no node": {
			driver: zoned, args: immediate, capabilities: topology,
			works: no, crashSafe: yes, says: "not registered on any node: start its node plugin", fails: noTopology,
		},
		"no node, and the driver may have topology": {
			driver: zoned, args: immediate, works: unknown, crashSafe: yes, says: "not registered on any node, which is a problem if", fails: noTopology,
		},
		"no node, and no immediate topology": {
			driver: zoned, capabilities: topology, works: yes, crashSafe: yes, says: "but not to provision them",
		},
		"no node, and allowedTopologies": {
			driver: zoned, args: immediate, class: fixture.Class("zoned").Allow(zoneKey, "a"),
			works: yes, crashSafe: yes, says: "but not to provision them",
		},
		"a node with topology": {
			driver: zoned, args: immediate, prepare: func(s *environment) { s.createNode(s.Namespace, zone) },
			works: yes, crashSafe: yes, says: "registered on 1 of the nodes",
		},
		"a node without the labels of its keys": {
			driver: zoned, args: immediate,
			prepare: func(s *environment) {
				s.createNode(s.Namespace, nil)
				keys := map[string]string{s.Namespace + "/rack": "a"}
				cluster.Create(s.t, s.Client.StorageV1().CSINodes().Create, fixture.CSINode(s.Namespace, s.Driver.Name(), keys))
			},
			works: no, crashSafe: yes, says: "no Node has the driver's topology keys", fails: noTopology,
		},
		"a node without keys": {
			driver: announcing, args: immediate, prepare: withoutKeys, capabilities: topology,
			works: no, crashSafe: yes, says: "add --topology-optional", fails: claimFails("topology"),
		},
		"a node without keys, and the driver may have topology": {
			driver: announcing, args: immediate, prepare: withoutKeys,
			works: unknown, crashSafe: yes, says: "without topology keys, which is a problem if", fails: claimFails("topology"),
		},
		"a node without keys, and optional topology": {
			driver: announcing, args: append(immediate, "--topology-optional"), prepare: withoutKeys,
			works: yes, crashSafe: yes, says: "registered on 1 of the nodes",
		},
		"the only class has a wrong parameter": {
			class: fixture.Class("wrong").Parameter(wellknown.ReservedPrefix+"fs-type", "xfs"),
			works: no, crashSafe: yes, says: "unknown parameters", fails: claimFails("unknown parameters"),
		},
		"one class has no Secret": {
			prepare: func(s *environment) {
				s.Class(s.t, fixture.Class("c").Parameter(wellknown.ParamSecretName, "gone").Parameter(wellknown.ParamSecretNamespace, s.Namespace))
			},
			works: check.Partly, crashSafe: yes, says: "/gone does not exist",
			fails: func(s *environment) { s.mustFail("data", fixture.Claim("data").Class("c-"+s.Namespace), "gone") },
		},
		"the scheduler waits for capacity": {
			class: fixture.Class("late").WaitForFirstConsumer(),
			prepare: func(s *environment) {
				s.createNode(s.Namespace, map[string]string{})
				cluster.Create(s.t, s.Client.StorageV1().CSIDrivers().Create, &storagev1.CSIDriver{
					Name: s.Driver.Name(), Spec: storagev1.CSIDriverSpec{StorageCapacity: new(true)},
				})
			},
			works: no, crashSafe: yes, says: "first repeat this check with --enable-capacity", fails: findsNoStorage,
		},
		"a new port that the driver declares": {
			pod: samePort, flags: ownPort, process: takePort,
			works: no, crashSafe: yes, says: "container driver declares port 8080", fails: sidecarLogs("address already in use"),
		},
		"a port that the driver declares, in a pod that is ready": {
			pod: samePort, process: takePort,
			works: unknown, crashSafe: yes, says: "container driver declares port 8080", fails: sidecarLogs("address already in use"),
		},
		"the socket is in no volume": {
			pod: func(pod *corev1.PodSpec) { pod.Containers[0].VolumeMounts[0].MountPath = "/elsewhere" },
			process: func(s *environment, o *sidecar.Options) {
				o.Args = append(o.Args, "--csi-address="+s.Driver.Socket()+"2")
			},
			works: no, crashSafe: yes, says: "contains the socket /csi/csi.sock", fails: findsNoSocket,
		},
	}
}

// findsNoSocket also checks the log, because every sidecar is briefly unready until it has its driver.
func findsNoSocket(s *environment) {
	sidecarLogs("the driver container must create this socket")(s)
	waitsForDriver(s)
}

func waitsForDriver(s *environment) {
	await.Eventually(s.t, "the sidecar waits for the driver", func(ctx context.Context) (bool, error) {
		_, body, err := s.sidecar.Get(ctx, "/readyz")
		return strings.Contains(body, "not ready: driver"), err
	})
}

func findsNoStorage(s *environment) {
	s.sidecar.MustBeReady(s.t)
	s.Pod(s.t, &corev1.Pod{Name: "user", Spec: corev1.PodSpec{
		Containers:  []corev1.Container{{Name: "user", Image: "none"}},
		Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
		Volumes:     []corev1.Volume{{Name: "data", VolumeSource: claimSource("waiting")}},
	}})
	await.Eventually(s.t, "the scheduler finds no storage", func(ctx context.Context) (bool, error) {
		pod, err := s.Client.CoreV1().Pods(s.Namespace).Get(ctx, "user", metav1.GetOptions{})
		return err == nil && strings.Contains(pod.Status.String(), "enough free storage"), err
	})
}

// The answer is Yes only from the moment at which a claim gets its volume.
func TestCheckFollowsThePods(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "many commands and restarts")
	s, ws, command, template := workloadCase{}.install(t)
	s.Claim(t, fixture.Claim("data").Class(s.defaultClass()))
	waits := func(works check.Verdict, says string) {
		t.Helper()
		wantOutput(t, ws.Check(command, works, check.Yes), says)
		if calls := s.Driver.Calls("CreateVolume"); len(calls) > 0 {
			t.Fatalf("the sidecar works: %v", calls)
		}
	}
	scale := "kubectl scale deploy/csi-provisioner -n " + s.Namespace + " --replicas="
	ws.Run(scale + "0")
	waits(check.No, "has zero replicas")
	ws.Run(scale + "1")
	waits(check.No, "has no pod")
	pod := s.createPodOf(s.Namespace, template)
	waits(check.No, "is not scheduled: Pending")
	s.reportContainers(pod, func(status *corev1.ContainerStatus) {
		status.State.Waiting = &corev1.ContainerStateWaiting{Reason: "ImagePullBackOff"}
	})
	waits(check.No, "is not running (ImagePullBackOff)")

	// Without a readiness probe, a kubelet reports the sidecar as ready while it waits for its driver.
	silent, answer := memdriver.Block("Probe")
	defer answer()
	s.Driver.Add(silent)
	s.sidecar = sidecar.Start(t, s.containerOptions(pod, 0))
	waitsForDriver(s)
	s.reportContainers(pod, func(status *corev1.ContainerStatus) {
		status.Ready, status.State = status.Name != "driver", runs.State
	})
	waits(check.No, "the driver may be down: container driver of pod")
	s.reportContainers(pod, func(status *corev1.ContainerStatus) {
		status.Ready = true
		status.State.Running = &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(time.Now().Add(-time.Hour))}
	})
	waits(check.No, "nobody holds the leader lease")

	answer()
	s.Bound(t, "data")
	ws.Check(command, check.Yes, check.Yes)

	ws.Run("kubectl delete storageclass " + s.defaultClass())
	wantOutput(t, ws.Check(command+" --driver="+s.Driver.Name(), check.Undecided, check.Yes), "no StorageClass has the provisioner")
}

func TestCheckNamesCapabilitiesOfOtherVersions(t *testing.T) {
	t.Parallel()
	capabilities := []csi.ControllerServiceCapability_RPC_Type{memdriver.CreateDelete, 11, 42}
	s, o := newExplainEnvironment(t, explainCase{driver: memdriver.Config{Capabilities: capabilities}})
	_, report := runCheck(t, o, "--csi-address="+s.Driver.Socket())
	wantCheck(t, report, check.OK, "Driver", "VOLUME_CONDITION")
	wantCheck(t, report, check.OK, "Driver", "unknown controller capability 42")
}
