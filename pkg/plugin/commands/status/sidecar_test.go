package status

import (
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// threeSidecars returns a cluster in which one pod leads the drivers a, b and c from the containers x, y and z.
// sockets has their paths.
func threeSidecars(t *testing.T, sockets [3]string, change func(*appsv1.Deployment, *corev1.Pod)) *clusterState {
	t.Helper()
	pod := &corev1.Pod{Namespace: "ns", Name: "pod", Labels: map[string]string{"app": "csi"}}
	var objects []runtime.Object
	for i, driver := range []string{"a", "b", "c"} {
		container := "xyz"[i : i+1]
		pod.Spec.Containers = append(pod.Spec.Containers, corev1.Container{
			Name: container, Image: "example.com/csi-provisioner:v1", Args: []string{"--leader-election", "--csi-address=" + sockets[i]},
		})
		pod.Status.ContainerStatuses = append(pod.Status.ContainerStatuses, corev1.ContainerStatus{Name: container, Ready: true})
		objects = append(objects, &storagev1.CSIDriver{Name: driver},
			&coordinationv1.Lease{Namespace: "ns", Name: driver, Spec: healthy().Leases[0].Spec})
	}
	deployment := &appsv1.Deployment{Namespace: "ns", Name: "csi", Spec: appsv1.DeploymentSpec{
		Replicas: new(int32(1)), Selector: &metav1.LabelSelector{MatchLabels: pod.Labels}, Template: corev1.PodTemplateSpec{Spec: pod.Spec},
	}}
	change(deployment, pod)
	client := fake.NewClientset(append(objects, deployment, pod)...)
	s := newClusterState()
	s.Inventory = locate.Survey{Client: client, Clock: &cluster.ServerClock{}, Caller: options.New(options.Environment{}), SkipRights: true}.Read(t.Context())
	s.LeasesAsOf = now
	return s
}

func TestSeveralSidecarsInOnePod(t *testing.T) {
	t.Parallel()
	named, unnamed := [3]string{"/a/csi.sock", "/b/csi.sock", "/c/csi.sock"}, [3]string{"/1.sock", "/2.sock", "/3.sock"}
	unchanged := func(*appsv1.Deployment, *corev1.Pod) {}
	crashed := func(_ *appsv1.Deployment, pod *corev1.Pod) { pod.Status.ContainerStatuses[1].Ready = false }
	stalled := func(d *appsv1.Deployment, _ *corev1.Pod) {
		d.Status = appsv1.DeploymentStatus{ObservedGeneration: 1, Replicas: 1, Conditions: []appsv1.DeploymentCondition{
			{Type: appsv1.DeploymentProgressing, Status: corev1.ConditionFalse, Message: "timed out"},
		}}
	}
	for title, tc := range map[string]struct {
		sockets [3]string
		change  func(*appsv1.Deployment, *corev1.Pod)
		want    string
		stalls  int
	}{
		"each names its driver": {named, unchanged, `^Nothing is stuck\. Driver a.*ns/csi \(container x\), pods ready: 1 of 1.* Driver b.*container y.* Driver c.*container z`, 0},
		"none names its driver": {unnamed, unchanged, `^Nothing is stuck\. Driver a.* active.* possibly Deployment ns/csi \(container x\) or .*container y.*container z`, 0},
		"one has crashed":       {named, crashed, `^Stuck: 1 sidecar\. Driver b.* Sidecar down[^:]*: container y`, 0},
		"an unnamed one has":    {unnamed, crashed, `^Stuck: 1 sidecar\. .* Sidecar down[^:]*: container y.*ns/csi \(container y\)`, 0},
		"the rollout stalls":    {named, stalled, `container x.*container y.*container z`, 1},
		"so does one unnamed":   {unnamed, stalled, `container x.*container y.*container z`, 1},
	} {
		got := textOf(judge(threeSidecars(t, tc.sockets, tc.change), view{now: now}))
		if !regexp.MustCompile(tc.want).MatchString(got) || strings.Count(got, "is stalled") != tc.stalls {
			t.Errorf("%s: want %q and %d warnings in: %s", title, tc.want, tc.stalls, got)
		}
	}
}

// check identifies the driver of the container that the user has chosen, not that of the pod's first sidecar.
func TestOneOfSeveralSidecarsIsIdentified(t *testing.T) {
	t.Parallel()
	s := threeSidecars(t, [3]string{"/a/csi.sock", "/b/csi.sock", "/c/csi.sock"}, func(*appsv1.Deployment, *corev1.Pod) {})
	w := s.Sidecars[0].Workload
	chosen := &locate.Deployed{Workload: w, Container: &w.Pod.Spec.Containers[1]}
	if s.Identify(chosen); chosen.Driver != "b" {
		t.Errorf("container y serves %q, want b", chosen.Driver)
	}
}

// A Deployment that names no driver may belong to one that has no StorageClass yet.
func TestAWorkloadFoundByEliminationIsAPossibility(t *testing.T) {
	t.Parallel()
	for socket, want := range map[string]string{
		"/csi.sock": "Sidecar down: the driver's sidecar might be in Deployment ns/csi, because every other driver already has a sidecar; " +
			"if so, Deployment ns/csi has no pod: see its events Workload possibly Deployment ns/csi, pods ready: 0 of 1 Version",
		"/d/csi.sock": "Sidecar down: Deployment ns/csi has no pod: see its events Workload Deployment ns/csi, pods ready: 0 of 1 Version",
	} {
		deployment := &appsv1.Deployment{Namespace: "ns", Name: "csi", Spec: appsv1.DeploymentSpec{
			Replicas: new(int32(1)), Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "csi"}},
			Template: corev1.PodTemplateSpec{Spec: corev1.PodSpec{Containers: []corev1.Container{{
				Name: "csi-provisioner", Image: "example.com/csi-provisioner:v1", Args: []string{"--leader-election", "--csi-address=" + socket},
			}}}},
		}}
		client := fake.NewClientset(deployment, &storagev1.CSIDriver{Name: name}, healthy().Classes["fast"])
		s := newClusterState()
		s.Inventory = locate.Survey{Client: client, Clock: &cluster.ServerClock{}, Caller: options.New(options.Environment{}), SkipRights: true}.Read(t.Context())

		if got := textOf(judge(s, view{now: now})); !strings.Contains(got, want) {
			t.Errorf("with socket %s, want %q in: %s", socket, want, got)
		}
	}
}

// A caller who may not ask for reviews is refused on every run, and needs no warning.
func TestReviewThatTimesOutIsReported(t *testing.T) {
	t.Parallel()
	for takes, wantsWarning := range map[time.Duration]bool{time.Minute: true, 0: false} {
		synctest.Test(t, func(t *testing.T) {
			pod := &corev1.Pod{Namespace: "ns", Name: "pod"}
			pod.Spec.Containers = []corev1.Container{{Name: "csi-provisioner", Image: "example.com/csi-provisioner:v1"}}
			client := fake.NewClientset(pod)
			client.PrependReactor("create", "subjectaccessreviews", func(clienttesting.Action) (bool, runtime.Object, error) {
				time.Sleep(takes)
				return true, nil, refused("subjectaccessreviews")
			})
			s := newClusterState()
			s.Inventory = locate.Survey{Client: client, Clock: &cluster.ServerClock{}, Caller: options.New(options.Environment{})}.Read(t.Context())

			if got := textOf(judge(s, view{now: now})); strings.Contains(got, "access review timed out") != wantsWarning {
				t.Errorf("after a review of %s, want a warning: %t, got: %s", takes, wantsWarning, got)
			}
		})
	}
}
