package e2e

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// BenchmarkRoundTrips counts the sequential round trips and the downloaded bytes of each command, for this
// build and the last release, and those of kubectl describe. With REQUESTS set, it prints each request.
func BenchmarkRoundTrips(b *testing.B) {
	root, err := cluster.RepoRoot()
	if err != nil {
		b.Fatal(err)
	}
	builds := [][2]string{{"this", sidecar.Binary(b)}, {"last", earlierRelease(b, lastRelease)}}
	for _, volumes := range []int{30, 3000} {
		b.Run(fmt.Sprint("volumes=", volumes), func(b *testing.B) {
			s := newBusyStage(b, volumes)
			s.addStuckClaims()
			b.Run("kubectl-describe", func(b *testing.B) {
				kubectl := filepath.Join(root, "bin", "cluster", "kubectl")
				s.measure(b, "Used By", func() *exec.Cmd {
					return exec.CommandContext(b.Context(), kubectl, "describe", "pvc", "v-0", "-n", "team-0", "--cache-dir="+s.c.Dir())
				})
			})
			for _, command := range []struct{ name, args, want string }{
				{"explain-bound", "explain v-0 -n team-0", "is bound"},
				{"explain-pending", "explain waiting-0 -n team-0", "no space"},
				{"explain-pod", "explain pod/waiting-0 -n team-0", "no space"},
				{"explain-stuck", "explain v-1 -n team-0", "cannot be attached"},
				{"explain-all", "explain -A", "no free slot"},
				{"status", "status", "no free slot"},
				{"check", "check deploy/controller-0 -n storage", "checks passed"},
				{"deleted", "deleted -A", "doomed"},
				{"operations", "operations", "No operation"},
				{"undelete", "undelete doomed -n shop", "Retain"},
			} {
				for _, build := range builds {
					b.Run(command.name+"/"+build[0], func(b *testing.B) {
						s.measure(b, command.want, func() *exec.Cmd {
							s.restorePolicy("pv-doomed")
							return exec.CommandContext(b.Context(), build[1], strings.Fields(command.args)...)
						})
					})
				}
			}
		})
	}
}

// measure reports the traffic of a command, whose output must contain want.
func (s *stage) measure(b *testing.B, want string, newCommand func() *exec.Cmd) {
	b.Helper()
	var traffic apiproxy.Traffic
	var output bytes.Buffer
	for b.Loop() {
		output.Reset()
		command := newCommand()
		command.Stdout, command.Stderr = &output, &output
		var err error
		if traffic, err = apiproxy.Measure(b, s.kubeconfig, command); !strings.Contains(output.String(), want) {
			b.Fatalf("%v: want %q in:\n%s", err, want, &output)
		}
	}
	if os.Getenv("REQUESTS") != "" {
		fmt.Printf("%s\n%s%s", b.Name(), traffic, &output) // The log of a benchmark is cut after ten lines.
	}
	b.ReportMetric(0, "ns/op") // Most of the time is spent in the proxy.
	b.ReportMetric(float64(traffic.RoundTrips), "round-trips")
	b.ReportMetric(float64(len(traffic.Requests)), "requests")
	b.ReportMetric(float64(traffic.Bytes)/1000, "kB")
	b.ReportMetric(float64(traffic.PeakMemory)/(1<<20), "peak-MiB")
}

// newBusyStage returns a stage with three drivers that have a leader each, and with that many attached
// volumes and running pods, 30 in each namespace and on each node. The namespace team-0 also has a failing
// PVC of each driver with its pod, and shop has the Terminating PVC doomed.
func newBusyStage(tb testing.TB, volumes int) *stage {
	tb.Helper()
	const perGroup = 30
	s := newStage(tb)
	client, ctx := s.c.Client(), tb.Context()
	core, storage := client.CoreV1(), client.StorageV1()
	drivers := []string{stagedDriver, secondDriver, "the-third.example.com"}

	for i := range volumes / perGroup {
		namespace, node := fmt.Sprint("team-", i), fmt.Sprint("node-", i)
		cluster.Create(tb, core.Namespaces().Create, &corev1.Namespace{Name: namespace})
		cluster.Create(tb, core.ServiceAccounts(namespace).Create, &corev1.ServiceAccount{Name: "default"})
		zone := map[string]string{corev1.LabelTopologyZone: fmt.Sprint("zone-", i%3)}
		ready := fixture.Node(node, zone)
		ready.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		cluster.Create(tb, core.Nodes().Create, ready)
		csiNode := &storagev1.CSINode{Name: node}
		for _, driver := range drivers {
			csiNode.Spec.Drivers = append(csiNode.Spec.Drivers, fixture.CSINode(node, driver, zone).Spec.Drivers...)
		}
		cluster.Create(tb, storage.CSINodes().Create, csiNode)
	}

	for i, driver := range drivers {
		s.deployLeader(fmt.Sprint("controller-", i), driver)
		cluster.Create(tb, storage.CSIDrivers().Create, &storagev1.CSIDriver{Name: driver})
		cluster.Create(tb, storage.StorageClasses().Create, fixture.Class(driver).Provisioner(driver).Obj())
		waiting := fixture.Claim(fmt.Sprint("waiting-", i)).Namespace("team-0").Class(driver).For(driver)
		claim := cluster.Create(tb, core.PersistentVolumeClaims("team-0").Create, waiting.Obj())
		cluster.Create(tb, core.Events("team-0").Create, failure("team-0", claim.Name, claim.UID, "no space"))
		cluster.Create(tb, core.Pods("team-0").Create, podWith(claim.Name, ""))
	}

	doomed := fixture.Claim("doomed").Namespace("shop").Class("plain").For(stagedDriver).Volume("pv-doomed")
	s.createVolume("pv-doomed", "plain", cluster.Create(tb, core.PersistentVolumeClaims("shop").Create, doomed.Obj()), corev1.VolumeBound)
	s.check(core.PersistentVolumeClaims("shop").Delete(ctx, "doomed", metav1.DeleteOptions{}))

	fill(tb, volumes, func(name string) error {
		var i int
		if _, err := fmt.Sscanf(name, "v-%d", &i); err != nil {
			return err
		}
		namespace, node, driver := fmt.Sprint("team-", i/perGroup), fmt.Sprint("node-", i/perGroup), drivers[i%len(drivers)]
		claims, pods := core.PersistentVolumeClaims(namespace), core.Pods(namespace)

		bound := fixture.Claim(name).Namespace(namespace).Class(driver).For(driver).Bound(name).Obj()
		claim, err := createWithStatus(tb, claims.Create, claims.UpdateStatus, bound,
			func(claim *corev1.PersistentVolumeClaim) { claim.Status = bound.Status })
		if err != nil {
			return err
		}
		pv := fixture.PV(name).Class(driver).ProvisionedBy(driver).Handle(string(claim.UID)).BoundTo(claim).Obj()
		if _, err := createWithStatus(tb, core.PersistentVolumes().Create, core.PersistentVolumes().UpdateStatus, pv,
			func(pv *corev1.PersistentVolume) { pv.Status.Phase = corev1.VolumeBound }); err != nil {
			return err
		}
		attachments := storage.VolumeAttachments()
		if _, err := createWithStatus(tb, attachments.Create, attachments.UpdateStatus, fixture.Attachment(name, driver, name, node),
			func(attachment *storagev1.VolumeAttachment) { attachment.Status.Attached = true }); err != nil {
			return err
		}
		_, err = createWithStatus(tb, pods.Create, pods.UpdateStatus, podWith(name, node), func(pod *corev1.Pod) {
			pod.Status.Phase = corev1.PodRunning
			pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
		})
		return err
	})
	return s
}

func podWith(claim, node string) *corev1.Pod {
	return &corev1.Pod{Name: claim, Spec: corev1.PodSpec{
		NodeName: node,
		Containers: []corev1.Container{{
			Name: "app", Image: "app:v1", VolumeMounts: []corev1.VolumeMount{{Name: "data", MountPath: "/data"}},
		}},
		Volumes: []corev1.Volume{{Name: "data", VolumeSource: claimSource(claim)}},
	}}
}

// addStuckClaims keeps the pods of the bound PVCs v-1 to v-3 from starting, because their volumes can't be attached.
// It also adds a PVC that has lost its PV.
func (s *stage) addStuckClaims() {
	s.tb.Helper()
	pods, attachments := s.c.Client().CoreV1().Pods("team-0"), s.c.Client().StorageV1().VolumeAttachments()
	for _, name := range []string{"v-1", "v-2", "v-3"} {
		s.check(cluster.Modify(s.tb.Context(), name, attachments.Get, attachments.UpdateStatus, func(a *storagev1.VolumeAttachment) {
			a.Status = storagev1.VolumeAttachmentStatus{AttachError: &storagev1.VolumeError{Message: "no free slot", Time: metav1.Now()}}
		}))
		s.check(cluster.Modify(s.tb.Context(), name, pods.Get, pods.UpdateStatus, func(pod *corev1.Pod) {
			since := metav1.NewTime(time.Now().Add(-time.Hour))
			pod.Status = corev1.PodStatus{Phase: corev1.PodPending, StartTime: &since, Conditions: []corev1.PodCondition{
				{Type: corev1.PodScheduled, Status: corev1.ConditionTrue, LastTransitionTime: since},
			}}
		}))
	}
	claims := s.c.Client().CoreV1().PersistentVolumeClaims("team-0")
	lost := fixture.Claim("lost").Namespace("team-0").Class(stagedDriver).For(stagedDriver).Bound("missing").Obj()
	_, err := createWithStatus(s.tb, claims.Create, claims.UpdateStatus, lost,
		func(claim *corev1.PersistentVolumeClaim) { claim.Status.Phase = corev1.ClaimLost })
	s.check(err)
}

// createWithStatus creates an object, and then writes the status that setStatus gives it.
func createWithStatus[T any](
	tb testing.TB,
	create func(context.Context, *T, metav1.CreateOptions) (*T, error),
	updateStatus func(context.Context, *T, metav1.UpdateOptions) (*T, error),
	object *T, setStatus func(*T),
) (*T, error) {
	tb.Helper()
	created, err := create(tb.Context(), object, metav1.CreateOptions{})
	if err != nil {
		return nil, err
	}
	setStatus(created)
	return updateStatus(tb.Context(), created, metav1.UpdateOptions{})
}

// deployLeader creates a Deployment of this program in the namespace storage, with a pod that leads.
func (s *stage) deployLeader(name, driver string) {
	s.tb.Helper()
	pod := podLikeSidecar(name, driver, "--leader-election")
	deployment := cluster.Create(s.tb, s.c.Client().AppsV1().Deployments("storage").Create, deploymentOf(pod, 1))
	const hash = "5d8f7c6b9d"
	replicaSet := &metav1.ObjectMeta{Name: name + "-" + hash, UID: deployment.UID}
	pod.Name = replicaSet.Name + "-x2x7q"
	pod.Labels = map[string]string{"app": name, appsv1.DefaultDeploymentUniqueLabelKey: hash}
	pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(replicaSet, appsv1.SchemeGroupVersion.WithKind("ReplicaSet"))}
	s.run("storage", pod)
	s.createLease("storage", heldLease(strings.ReplaceAll(driver, ".", "-"), pod.Name+ourSuffix))
}

// restorePolicy undoes what undelete has done to the PV of a Terminating PVC.
func (s *stage) restorePolicy(name string) {
	s.tb.Helper()
	pvs := s.c.Client().CoreV1().PersistentVolumes()
	pv, err := pvs.Get(s.tb.Context(), name, metav1.GetOptions{})
	s.check(err)
	pv.Annotations = fixture.PV(name).ProvisionedBy(stagedDriver).Obj().Annotations
	pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
	_, err = pvs.Update(s.tb.Context(), pv, metav1.UpdateOptions{})
	s.check(err)
}
