package e2e

import (
	"context"
	"testing"

	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	snapclientset "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1beta1 "sigs.k8s.io/gateway-api/apis/v1beta1"
	gatewayclient "sigs.k8s.io/gateway-api/pkg/client/clientset/versioned/typed/apis/v1beta1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// environment is a sidecar.World with a sidecar that has certain rights, and methods that create objects.
type environment struct {
	*sidecar.World
	t       *testing.T
	sidecar *sidecar.Sidecar
	// start starts another sidecar with the same options, and env added.
	start func(env ...string) *sidecar.Sidecar
	// started has all sidecars that start has started.
	started []*sidecar.Sidecar
	// className is the class that defaultClass returns; "" before its first call.
	className string
	// explainKubeconfig is for the explain command; "" before its first run.
	explainKubeconfig string
}

// must returns a function that ends the test on an error and otherwise returns the value.
func must[T any](t *testing.T) func(T, error) T {
	t.Helper()
	return func(value T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

// cleanUp removes an object outside of the namespace when the test ends.
func (s *environment) cleanUp(remove func(context.Context) error) {
	s.t.Cleanup(func() { _ = remove(context.WithoutCancel(s.t.Context())) }) // Leftover objects do not affect other tests.
}

// waitForLog waits until the sidecar's log contains the text.
func (s *environment) waitForLog(text string) { s.sidecar.Says(s.t, text, await.Patience) }

// snapshotClient returns a client with admin rights.
func (s *environment) snapshotClient() *snapclientset.Clientset {
	return must[*snapclientset.Clientset](s.t)(snapclientset.NewForConfig(s.Cluster.Config()))
}

// createSnapshot creates a snapshot in the driver, and its VolumeSnapshot and VolumeSnapshotContent. The finalizers are added
// last, because the sidecars of other tests remove ours from snapshots without a content.
func (s *environment) createSnapshot(name, claim string, finalizers ...string) {
	s.t.Helper()
	s.Snapshot(s.t, name, claim)
	if len(finalizers) == 0 {
		return
	}
	snapshots := s.snapshotClient().SnapshotV1().VolumeSnapshots(s.Namespace)
	if err := cluster.Modify(s.t.Context(), name, snapshots.Get, snapshots.Update, func(live *snapv1.VolumeSnapshot) {
		live.Finalizers = append(live.Finalizers, finalizers...)
	}); err != nil {
		s.t.Fatal(err)
	}
}

// createNode creates a Node, and a CSINode with the driver and its segment unless segment is nil.
func (s *environment) createNode(name string, segment map[string]string) {
	s.t.Helper()
	cluster.Create(s.t, s.Client.CoreV1().Nodes().Create, fixture.Node(name, segment))
	s.cleanUp(func(ctx context.Context) error {
		return s.Client.CoreV1().Nodes().Delete(ctx, name, metav1.DeleteOptions{})
	})
	if segment == nil {
		return
	}
	cluster.Create(s.t, s.Client.StorageV1().CSINodes().Create, fixture.CSINode(name, s.Driver.Name(), segment))
}

// waitForAnnotation waits until a claim has the annotation, or does not have it if want is false.
func (s *environment) waitForAnnotation(claim, annotation string, want bool) {
	s.t.Helper()
	await.Eventually(s.t, claim+": "+annotation, func(ctx context.Context) (bool, error) {
		live, err := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).Get(ctx, claim, metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		_, has := live.Annotations[annotation]
		return has == want, nil
	})
}

// attach creates a VolumeAttachment for the claim's volume and returns a function that deletes it.
func (s *environment) attach(claim string) (detach func()) {
	s.t.Helper()
	_, pv := s.Bound(s.t, claim)
	return s.attachVolume(pv.Name)
}

// attachVolume is attach for a PersistentVolume.
func (s *environment) attachVolume(pv string) (detach func()) {
	s.t.Helper()
	attachments := s.Client.StorageV1().VolumeAttachments()
	cluster.Create(s.t, attachments.Create, fixture.Attachment(pv, s.Driver.Name(), pv, "some-node"))
	return func() {
		if err := attachments.Delete(s.t.Context(), pv, metav1.DeleteOptions{}); err != nil {
			s.t.Fatal(err)
		}
	}
}

// deploymentPodEnvironment creates a pod with the owners of a Deployment's pod, and returns its environment variables.
func deploymentPodEnvironment(t *testing.T, w *sidecar.World) []string {
	t.Helper()
	labels := map[string]string{"app": "a"}
	selector := &metav1.LabelSelector{MatchLabels: labels}
	template := corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: labels},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "a", Image: "none"}}},
	}
	apps := w.Client.AppsV1()
	deployment := cluster.Create(t, apps.Deployments(w.Namespace).Create, &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "a"}, Spec: appsv1.DeploymentSpec{Selector: selector, Template: template},
	})
	set := cluster.Create(t, apps.ReplicaSets(w.Namespace).Create, &appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{Name: "a-1", OwnerReferences: []metav1.OwnerReference{
			*metav1.NewControllerRef(deployment, appsv1.SchemeGroupVersion.WithKind("Deployment")),
		}},
		Spec: appsv1.ReplicaSetSpec{Selector: selector, Template: template},
	})
	w.Pod(t, &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "a-1-x", Labels: labels, OwnerReferences: []metav1.OwnerReference{
			*metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind("ReplicaSet")),
		}},
		Spec: template.Spec,
	})
	return []string{"NAMESPACE=" + w.Namespace, "POD_NAME=a-1-x"}
}

// grantTo creates a ReferenceGrant for claims of the namespace to restore snapshots.
func (s *environment) grantTo(namespace string) {
	s.t.Helper()
	client := must[*gatewayclient.GatewayV1beta1Client](s.t)(gatewayclient.NewForConfig(s.Cluster.Config()))
	grant := &gatewayv1beta1.ReferenceGrant{
		ObjectMeta: metav1.ObjectMeta{Name: "grant"},
		Spec: gatewayv1beta1.ReferenceGrantSpec{
			From: []gatewayv1beta1.ReferenceGrantFrom{{Kind: wellknown.KindClaim, Namespace: gatewayv1beta1.Namespace(namespace)}},
			To:   []gatewayv1beta1.ReferenceGrantTo{{Group: wellknown.GroupSnapshot, Kind: wellknown.KindSnapshot}},
		},
	}
	cluster.Create(s.t, client.ReferenceGrants(s.Namespace).Create, grant)
}

// createNamespace creates another namespace and returns its name.
func (s *environment) createNamespace() string {
	s.t.Helper()
	namespace := cluster.Create(s.t, s.Client.CoreV1().Namespaces().Create, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{GenerateName: s.Namespace + "-"}})
	s.t.Cleanup(func() { s.Cluster.Vacate(context.WithoutCancel(s.t.Context()), namespace.Name) })
	return namespace.Name
}

// waitForCapacityObjects waits until there are exactly n CSIStorageCapacity objects, and returns them.
func (s *environment) waitForCapacityObjects(n int) []storagev1.CSIStorageCapacity {
	s.t.Helper()
	var items []storagev1.CSIStorageCapacity
	await.Eventually(s.t, "capacity is published", func(ctx context.Context) (bool, error) {
		list, err := s.Client.StorageV1().CSIStorageCapacities(s.Namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return false, err
		}
		items = list.Items
		return len(items) == n, nil
	})
	return items
}
