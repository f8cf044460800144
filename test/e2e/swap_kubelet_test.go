package e2e

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// kubelet imitates the scheduler and the kubelet for the pods of testdata/chart, in a cluster that has the real controllers
// of Deployments. It runs the built binary for swappedImage, imitates external-provisioner for the chart's own image, and
// cannot pull any other.
type kubelet struct {
	*environment
	// stops ends the sidecar of a pod, and logs has a func() string for it, both by the name of the pod.
	stops map[string]func()
	logs  sync.Map
}

// sidecarIndex is that of the sidecar among the containers of testdata/chart.
const sidecarIndex = 1

// rolloutCluster has the options of a control plane for a kubelet.
var rolloutCluster = cluster.Options{
	APIServerArgs:         []string{"--kubelet-preferred-address-types=InternalIP"},
	ControllerManagerArgs: []string{"--controllers=deployment-controller,replicaset-controller"},
}

// newKubelet creates a node with the name of the namespace, from which the API server gets the logs of pods.
func newKubelet(s *environment) *kubelet {
	k := &kubelet{environment: s, stops: map[string]func(){}}
	routes := http.NewServeMux()
	routes.HandleFunc("/containerLogs/{namespace}/{pod}/external-provisioner", func(w http.ResponseWriter, r *http.Request) {
		if log, runs := k.logs.Load(r.PathValue("pod")); runs {
			_, _ = io.WriteString(w, log.(func() string)())
		}
	})
	server := httptest.NewTLSServer(routes)
	s.t.Cleanup(server.Close)
	address, node := server.Listener.Addr().(*net.TCPAddr), fixture.Node(s.Namespace, nil)
	node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: address.IP.String()}}
	node.Status.DaemonEndpoints.KubeletEndpoint.Port = int32(address.Port)
	cluster.Create(s.t, s.Client.CoreV1().Nodes().Create, node)
	return k
}

// runUntil starts and stops pods until their sidecars have these images, and the Deployment has noticed.
func (k *kubelet) runUntil(images ...string) {
	k.t.Helper()
	await.Eventually(k.t, "the pods have the images "+strings.Join(images, ", "), func(ctx context.Context) (bool, error) {
		pods, err := k.Client.CoreV1().Pods(k.Namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return false, err
		}
		var have []string
		for _, pod := range pods.Items {
			have = append(have, pod.Spec.Containers[sidecarIndex].Image)
			if pod.DeletionTimestamp != nil {
				k.stop(&pod)
			} else if pod.Spec.NodeName == "" {
				k.start(&pod)
			}
		}
		d, err := k.Client.AppsV1().Deployments(k.Namespace).Get(ctx, "csi-controller", metav1.GetOptions{})
		noticed := err == nil && d.Status.ObservedGeneration == d.Generation && int(d.Status.Replicas) == len(images) && d.Status.UpdatedReplicas == 1
		return noticed && slices.Equal(slices.Sorted(slices.Values(have)), slices.Sorted(slices.Values(images))), err
	})
}

func (k *kubelet) start(pod *corev1.Pod) {
	pods, c := k.Client.CoreV1().Pods(k.Namespace), pod.Spec.Containers[sidecarIndex]
	binding := &corev1.Binding{Name: pod.Name, Target: corev1.ObjectReference{Name: k.Namespace}}
	if err := pods.Bind(k.t.Context(), binding, metav1.CreateOptions{}); err != nil {
		k.t.Fatal(err)
	}
	switch c.Image {
	case swappedImage:
		o := k.containerOptions(pod, sidecarIndex)
		o.Env = append(o.Env, "POD_NAME="+pod.Name) // in place of the hostname
		k.sidecar = sidecar.Start(k.t, o)
		k.stops[pod.Name] = k.sidecar.Kill
		k.logs.Store(pod.Name, k.sidecar.Log)
	case chartImage, mirroredImage:
		k.stops[pod.Name] = k.imitateOriginal(pod.Name, slices.Contains(c.Args, "--leader-election=true"))
	}
	pulled := k.stops[pod.Name] != nil
	k.reportContainers(pod, func(status *corev1.ContainerStatus) {
		if status.Ready = pulled || status.Name != c.Name; status.Ready {
			status.State.Running = &corev1.ContainerStateRunning{StartedAt: metav1.Now()}
		} else {
			status.State.Waiting = &corev1.ContainerStateWaiting{Reason: "ImagePullBackOff"}
		}
	})
	if err := cluster.Modify(k.t.Context(), pod.Name, pods.Get, pods.UpdateStatus, func(live *corev1.Pod) {
		if pulled {
			live.Status.Phase = corev1.PodRunning
			live.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
		}
	}); err != nil {
		k.t.Fatal(err)
	}
}

// imitateOriginal gives a pod the log of external-provisioner and, with an election, its leader lease unless there is one.
func (k *kubelet) imitateOriginal(pod string, elects bool) (stop func()) {
	k.logs.Store(pod, func() string {
		return `I0102 03:04:05.000000 1 main.go:1] "Version" version="v6.3.0"` + "\n" +
			`I0102 03:04:06.000000 1 event.go:1] "Event occurred" object="ns/workers" reason="Provisioning" message="for claim ns/workers"` + "\n"
	})
	leases, name := k.Client.CoordinationV1().Leases(k.Namespace), k.leaderLeaseName()
	if _, err := leases.Get(k.t.Context(), name, metav1.GetOptions{}); !elects || err == nil {
		return func() {}
	}
	cluster.Create(k.t, leases.Create, &coordinationv1.Lease{Name: name, Spec: coordinationv1.LeaseSpec{
		HolderIdentity: &pod, LeaseDurationSeconds: new(int32(3600)), RenewTime: &metav1.MicroTime{Time: time.Now()},
	}})
	return func() { // in place of the wait for its expiry
		if err := cluster.Modify(k.t.Context(), name, leases.Get, leases.Update, func(l *coordinationv1.Lease) { l.Spec.HolderIdentity = new("") }); err != nil {
			k.t.Fatal(err)
		}
	}
}

func (k *kubelet) stop(pod *corev1.Pod) {
	if stop := k.stops[pod.Name]; stop != nil {
		stop()
		delete(k.stops, pod.Name)
	}
	err := k.Client.CoreV1().Pods(k.Namespace).Delete(k.t.Context(), pod.Name, *metav1.NewDeleteOptions(0))
	if sidecar.IgnoreNotFound(err) != nil {
		k.t.Fatal(err)
	}
}
