//go:build node

package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	snapclientset "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// environment is a driver on the node with all sidecars. csi-provisioner runs as the shipped Deployment with two replicas.
type environment struct {
	*sidecar.World
	node                 *Node
	provisionerNamespace string // of csi-provisioner
	dir                  string // content of volumes and snapshots
	snapshots            *snapclientset.Clientset
	class                string
	late                 string
}

// newEnvironment starts a driver and its sidecars. args are added to those of the Deployment.
func newEnvironment(t *testing.T, cfg memdriver.Config, args ...string) *environment {
	t.Helper()
	node := sharedNode(t)
	cfg.NodeID, cfg.Registration, cfg.Topology = Name, RegistrationDir, map[string]string{zone: "a"}
	cfg.Dir = t.TempDir()
	s := &environment{World: sidecar.NewWorld(t, node.cluster, cfg), node: node, dir: cfg.Dir}
	s.provisionerNamespace = s.Namespace
	cluster.Create(t, s.Client.StorageV1().CSIDrivers().Create, CSIDriver(s.Driver.Name()))
	var err error
	if s.snapshots, err = snapclientset.NewForConfig(node.cluster.Config()); err != nil {
		t.Fatal(err)
	}
	class := &snapv1.VolumeSnapshotClass{
		Name: s.Driver.Name(), Driver: s.Driver.Name(), DeletionPolicy: snapv1.VolumeSnapshotContentDelete,
	}
	cluster.Create(t, s.snapshots.SnapshotV1().VolumeSnapshotClasses().Create, class)
	for _, program := range []string{"csi-snapshotter", "csi-resizer"} {
		process, err := node.StartSidecar(program+"-"+s.Namespace, program, "--csi-address="+s.Driver.Socket())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { process.Stop(10 * time.Second) })
	}
	s.class = s.Class(t, fixture.Class("now").Expandable())
	s.late = s.Class(t, fixture.Class("late").Expandable().WaitForFirstConsumer())
	s.deploy(t, args)
	return s
}

// deploy creates the shipped Deployment without its driver container, because the driver runs in the test process.
func (s *environment) deploy(t *testing.T, args []string) {
	t.Helper()
	root, err := cluster.RepoRoot()
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(filepath.Join(root, "deploy", "kubernetes", "deployment-capacity.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	deployment := &appsv1.Deployment{}
	if err := yaml.UnmarshalStrict(text, deployment); err != nil {
		t.Fatal(err)
	}
	deployment.Namespace = s.Namespace
	pod := &deployment.Spec.Template.Spec
	pod.InitContainers = nil // the driver runs in this process
	pod.Containers[0].Args = append(pod.Containers[0].Args, args...)
	pod.Containers[0].ImagePullPolicy = corev1.PullNever
	s.node.importRelease(t, pod.Containers[0].Image)
	pod.Volumes[0].VolumeSource = corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: filepath.Dir(s.Driver.Socket())}}
	cluster.Create(t, s.Client.AppsV1().Deployments(s.Namespace).Create, deployment)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("logs of csi-provisioner:\n%s", s.logs(context.WithoutCancel(t.Context())))
		}
	})
	s.waitAvailable(t)
}

// importRelease gives the node the image of `make release` under a name.
func (n *Node) importRelease(t *testing.T, name string) {
	t.Helper()
	pattern := filepath.Join(n.binDir, "dist", "*_image.tar")
	archives, err := filepath.Glob(pattern)
	if err != nil || len(archives) != 1 {
		t.Fatalf("want one %s, got %q, %v: run `make test-node`", pattern, archives, err)
	}
	if err := n.ctr(t.Context(), "images", "import", "--index-name="+name, archives[0]); err != nil {
		t.Fatal(err)
	}
}

// waitAvailable waits until both replicas of csi-provisioner are ready.
func (s *environment) waitAvailable(t *testing.T) {
	t.Helper()
	await.Eventually(t, "csi-provisioner is available", func(ctx context.Context) (bool, error) {
		deployment, err := s.Client.AppsV1().Deployments(s.Namespace).Get(ctx, sidecar.AccountName, metav1.GetOptions{})
		return err == nil && deployment.Status.ReadyReplicas == *deployment.Spec.Replicas, nil
	})
}

// logs returns the last log lines of the replicas of csi-provisioner.
func (s *environment) logs(ctx context.Context) string {
	pods, err := s.Client.CoreV1().Pods(s.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err.Error()
	}
	text := ""
	for _, pod := range pods.Items {
		output, err := s.Client.CoreV1().Pods(s.Namespace).GetLogs(pod.Name, &corev1.PodLogOptions{TailLines: new(int64(100))}).DoRaw(ctx)
		text += fmt.Sprintf("%s %s %v\n%s\n", pod.Name, pod.Status.Phase, err, output)
	}
	return text
}

// withNewNamespace returns a copy of the environment with a new namespace, which is deleted when the test ends.
func (s *environment) withNewNamespace(t *testing.T) *environment {
	t.Helper()
	namespaces := s.Client.CoreV1().Namespaces()
	namespace := cluster.Create(t, namespaces.Create, &corev1.Namespace{GenerateName: "test-"})
	world, result := *s.World, *s
	world.Namespace, result.World = namespace.Name, &world
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("events:\n%s", result.events(context.WithoutCancel(t.Context())))
		}
		if err := namespaces.Delete(context.WithoutCancel(t.Context()), namespace.Name, metav1.DeleteOptions{}); err != nil {
			t.Error(err)
		}
	})
	return &result
}

func (s *environment) events(ctx context.Context) string {
	events, err := s.Client.CoreV1().Events(s.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err.Error()
	}
	text := ""
	for _, event := range events.Items {
		text += fmt.Sprintf("%s %s %s: %s\n", event.InvolvedObject.Kind, event.InvolvedObject.Name, event.Reason, event.Message)
	}
	return text
}

// runPod creates a pod, waits until its command has succeeded, and returns its output.
func (s *environment) runPod(t *testing.T, pod *corev1.Pod) string {
	t.Helper()
	s.Pod(t, pod)
	s.waitForPod(t, pod.Name)
	return s.waitForLog(t, pod.Name, func(string) bool { return true })
}

// waitForLog returns the log of a pod as soon as done accepts it. No error is final: kubelet refuses the request until it
// knows that the container has started.
func (s *environment) waitForLog(t *testing.T, name string, done func(log string) bool) string {
	t.Helper()
	var log []byte
	var refusal error
	err := await.Poll(t.Context(), await.Patience, func(ctx context.Context) (bool, error) {
		log, refusal = s.Client.CoreV1().Pods(s.Namespace).GetLogs(name, &corev1.PodLogOptions{}).DoRaw(ctx)
		return refusal == nil && done(string(log)), nil
	})
	if err != nil {
		t.Fatalf("wait for the log of pod %s: %v; the last answer is %q, %v", name, err, log, refusal)
	}
	return string(log)
}

func (s *environment) waitForPod(t *testing.T, name string) {
	t.Helper()
	await.Eventually(t, "pod "+name+" has succeeded", func(ctx context.Context) (bool, error) {
		pod, err := s.Client.CoreV1().Pods(s.Namespace).Get(ctx, name, metav1.GetOptions{})
		if err == nil && pod.Status.Phase == corev1.PodFailed {
			err = fmt.Errorf("it has failed: %s %v", pod.Status.Message, pod.Status.ContainerStatuses)
		}
		return err == nil && pod.Status.Phase == corev1.PodSucceeded, err
	})
}

// createSnapshot creates a snapshot of a claim and waits until it is ready.
func (s *environment) createSnapshot(t *testing.T, name, claim string) {
	t.Helper()
	snapshot := fixture.Snapshot(name).Namespace(s.Namespace).Of(claim).Obj()
	snapshot.Spec.VolumeSnapshotClassName = new(s.Driver.Name())
	client := s.snapshots.SnapshotV1().VolumeSnapshots(s.Namespace)
	cluster.Create(t, client.Create, snapshot)
	await.Eventually(t, "snapshot "+name+" is ready", func(ctx context.Context) (bool, error) {
		snapshot, err := client.Get(ctx, name, metav1.GetOptions{})
		return err == nil && snapshot.Status != nil && snapshot.Status.ReadyToUse != nil && *snapshot.Status.ReadyToUse, err
	})
}

// waitEmpty waits until no volumes, snapshots and objects of the driver remain.
func (s *environment) waitEmpty(t *testing.T) {
	t.Helper()
	await.Eventually(t, "the namespaces of the tests are deleted", func(ctx context.Context) (bool, error) {
		list, err := s.Client.CoreV1().Namespaces().List(ctx, metav1.ListOptions{})
		if err != nil {
			return false, err
		}
		for _, namespace := range list.Items {
			if namespace.DeletionTimestamp != nil {
				return false, nil
			}
		}
		return true, nil
	})
	s.Empty(t)
	if left := s.Driver.Snapshots(); len(left) > 0 {
		t.Errorf("remaining snapshots: %v", left)
	}
	for _, folder := range []string{"volumes", "snapshots"} {
		left, err := os.ReadDir(filepath.Join(s.dir, folder))
		if len(left) > 0 || (err != nil && !errors.Is(err, os.ErrNotExist)) {
			t.Errorf("%s of the driver: %v, %v", folder, left, err)
		}
	}
}
