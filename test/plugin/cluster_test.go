package plugin

import (
	"net/http"
	"os"
	"path/filepath"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const driverName = "csi.example.com"

// fakeCluster runs the shipped Deployment, and has the volume of the deleted PVC shop/data.
type fakeCluster struct {
	t   *testing.T
	api fakeapi.Transport
}

func newCluster(t *testing.T) fakeCluster {
	t.Helper()
	claim := fixture.Claim("data").Namespace("shop").UID("deleted").Obj()
	pv := fixture.PV("pv-data").Class("kept").ProvisionedBy(driverName).BoundTo(claim).Phase(corev1.VolumeReleased).Obj()
	pv.Status.LastPhaseTransitionTime = new(metav1.Now())

	objects := append(runningSidecar(t),
		&corev1.Namespace{Name: "shop"},
		fixture.Class("kept").Provisioner(driverName).Annotation(wellknown.AnnDeleteDelay, "72h").Obj(),
		pv,
	)
	api := fakeapi.NewTransport()
	for _, object := range objects {
		if err := api.Tracker().Add(object); err != nil {
			t.Fatal(err)
		}
	}
	return fakeCluster{t: t, api: api}
}

// runningSidecar returns the shipped Deployment with a ready pod that leads, and what that pod needs.
func runningSidecar(t *testing.T) []fakeapi.Object {
	t.Helper()
	manifest, err := os.ReadFile(filepath.Join(repository, "deploy", "kubernetes", "deployment.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	deployment := &appsv1.Deployment{}
	if err := yaml.UnmarshalStrict(manifest, deployment); err != nil {
		t.Fatal(err)
	}
	named := func(name string) metav1.ObjectMeta {
		return metav1.ObjectMeta{Namespace: deployment.Namespace, Name: name}
	}

	pod := &corev1.Pod{ObjectMeta: named("leader"), Spec: deployment.Spec.Template.Spec}
	pod.Labels = deployment.Spec.Template.Labels
	pod.Spec.NodeName = "node"
	pod.Status.Phase = corev1.PodRunning
	running := corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
	pod.Status.InitContainerStatuses = []corev1.ContainerStatus{{Name: "driver", Ready: true, State: running}}
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "csi-provisioner", Ready: true, State: running}}

	lease := &coordinationv1.Lease{ObjectMeta: named("csi-example-com")}
	lease.Spec.HolderIdentity = new(pod.Name + "_0123456789abcdef")
	lease.Spec.RenewTime = new(metav1.NowMicro())
	lease.Spec.LeaseDurationSeconds = new(int32(3600))

	return []fakeapi.Object{
		&corev1.Namespace{Name: deployment.Namespace},
		&corev1.ServiceAccount{ObjectMeta: named(pod.Spec.ServiceAccountName)},
		deployment,
		pod,
		lease,
	}
}

// ServeHTTP answers a request. It then makes a reserved volume Available, as kube-controller-manager
// would, because undelete waits for that.
func (c fakeCluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.api.Handler(nil).ServeHTTP(w, r)

	pv := c.volume()
	if r.Method == http.MethodPatch && pv.Spec.ClaimRef.UID == "" {
		pv.Status.Phase = corev1.VolumeAvailable
		if err := c.api.Tracker().Update(fakeapi.ResourceOf(pv), pv, ""); err != nil {
			c.t.Error(err)
		}
	}
}

// volume returns a copy of the only PersistentVolume.
func (c fakeCluster) volume() *corev1.PersistentVolume {
	return c.api.Objects("persistentvolumes")[0].(*corev1.PersistentVolume).DeepCopy()
}
