package e2e

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	snapclientset "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// defaultClass returns the name of the class "c" and creates it in the first call.
func (s *environment) defaultClass() string {
	s.t.Helper()
	if s.className == "" {
		s.className = s.Class(s.t, fixture.Class("c"))
	}
	return s.className
}

func (s *environment) setDeleteDelay(class, delay string) {
	s.t.Helper()
	classes := s.Client.StorageV1().StorageClasses()
	if err := cluster.Modify(s.t.Context(), class, classes.Get, classes.Update, func(live *storagev1.StorageClass) {
		metav1.SetMetaDataAnnotation(&live.ObjectMeta, wellknown.AnnDeleteDelay, delay)
	}); err != nil {
		s.t.Fatal(err)
	}
}

func volumeNameOf(claim *corev1.PersistentVolumeClaim) string { return "pvc-" + string(claim.UID) }

// removeClaims deletes the claims and waits until they are gone.
func (s *environment) removeClaims(names ...string) {
	s.t.Helper()
	for _, name := range names {
		s.DeleteClaim(s.t, name)
	}
	for _, name := range names {
		s.awaitClaimGone(name)
	}
}

// release deletes the claim of the PersistentVolume, and waits until that is released.
func (s *environment) release(pv *corev1.PersistentVolume) {
	s.t.Helper()
	s.removeClaims(pv.Spec.ClaimRef.Name)
	s.awaitPV(pv.Name, "is released", isReleased)
}

// releaseNew provisions a claim, deletes it, and returns the PersistentVolume when that is released.
func (s *environment) releaseNew(claim, class string) *corev1.PersistentVolume {
	s.t.Helper()
	s.Claim(s.t, fixture.Claim(claim).Class(class))
	_, pv := s.Bound(s.t, claim)
	s.DeleteClaim(s.t, claim)
	return s.awaitPV(pv.Name, "is released", isReleased)
}

func isReleased(pv *corev1.PersistentVolume) bool { return pv.Status.Phase == corev1.VolumeReleased }

func (s *environment) awaitPV(name, what string, done func(*corev1.PersistentVolume) bool) (pv *corev1.PersistentVolume) {
	s.t.Helper()
	await.Eventually(s.t, name+" "+what, func(ctx context.Context) (_ bool, err error) {
		pv, err = s.Client.CoreV1().PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
		return err == nil && done(pv), err
	})
	return pv
}

func (s *environment) changePV(name string, change func(*corev1.PersistentVolume)) {
	s.t.Helper()
	pvs := s.Client.CoreV1().PersistentVolumes()
	if err := cluster.Modify(s.t.Context(), name, pvs.Get, pvs.Update, change); err != nil {
		s.t.Fatal(err)
	}
}

// passBy takes an unrelated volume from creation to deletion. By then the sidecar has seen all that happened before, and
// has had the time to delete what it would.
func (s *environment) passBy() {
	s.t.Helper()
	name := fmt.Sprint("passer-by-", len(s.Driver.Calls()))
	class := s.Class(s.t, fixture.Class(name))
	s.setDeleteDelay(class, "0")
	s.Claim(s.t, fixture.Claim(name).Class(class))
	_, pv := s.Bound(s.t, name)
	s.DeleteClaim(s.t, name)
	s.awaitVerdict(pv.Name, func(corev1.Event) bool { return false })
}

// waitForCreate waits for a CreateVolume call for the volume name and returns the first one.
func (s *environment) waitForCreate(name string) memdriver.Call {
	s.t.Helper()
	var call memdriver.Call
	await.Eventually(s.t, "CreateVolume is called for "+name, func(context.Context) (bool, error) {
		calls := s.Driver.Calls("CreateVolume")
		i := slices.IndexFunc(calls, func(c memdriver.Call) bool { return c.Key == name })
		if i >= 0 {
			call = calls[i]
		}
		return i >= 0, nil
	})
	return call
}

func (s *environment) deletesOf(pv *corev1.PersistentVolume) []memdriver.Call {
	return slices.DeleteFunc(s.Driver.Calls("DeleteVolume"), func(call memdriver.Call) bool { return call.Key != pv.Spec.CSI.VolumeHandle })
}

// createZones creates a node with the driver in each zone.
func (s *environment) createZones(zones ...string) {
	s.t.Helper()
	for _, zone := range zones {
		s.createNode(s.Namespace+"-"+zone, map[string]string{zoneKey: zone})
	}
}

func claimSource(name string) corev1.VolumeSource {
	return corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
}

// createReadyPodOf is createPodOf with the status that a kubelet reports if all containers are ready.
func (s *environment) createReadyPodOf(namespace string, template *corev1.PodTemplateSpec) *corev1.Pod {
	s.t.Helper()
	pod := s.createPodOf(namespace, template)
	// The commands give a new pod a minute to become the leader. With a start time in the future,
	// their answers don't depend on how long the test takes.
	started := metav1.NewTime(time.Now().Add(time.Hour))
	s.reportContainers(pod, func(status *corev1.ContainerStatus) {
		status.Ready = true
		status.State.Running = &corev1.ContainerStateRunning{StartedAt: started}
	})
	return pod
}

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
		Labels: labels,
		Spec:   corev1.PodSpec{Containers: []corev1.Container{{Name: "a", Image: "none"}}},
	}
	apps := w.Client.AppsV1()
	deployment := cluster.Create(t, apps.Deployments(w.Namespace).Create, &appsv1.Deployment{
		Name: "a", Spec: appsv1.DeploymentSpec{Selector: selector, Template: template},
	})
	set := cluster.Create(t, apps.ReplicaSets(w.Namespace).Create, &appsv1.ReplicaSet{
		Name: "a-1", OwnerReferences: []metav1.OwnerReference{
			*metav1.NewControllerRef(deployment, appsv1.SchemeGroupVersion.WithKind("Deployment")),
		},
		Spec: appsv1.ReplicaSetSpec{Selector: selector, Template: template},
	})
	w.Pod(t, &corev1.Pod{
		Name: "a-1-x", Labels: labels, OwnerReferences: []metav1.OwnerReference{
			*metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind("ReplicaSet")),
		},
		Spec: template.Spec,
	})
	return []string{"NAMESPACE=" + w.Namespace, "POD_NAME=a-1-x"}
}

// createNamespace creates another namespace and returns its name.
func (s *environment) createNamespace() string {
	s.t.Helper()
	namespace := cluster.Create(s.t, s.Client.CoreV1().Namespaces().Create, &corev1.Namespace{GenerateName: s.Namespace + "-"})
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

// createPodFor creates a pod with the name of the PVC, which holds that PVC until it is deleted.
func (s *environment) createPodFor(claim string) {
	s.t.Helper()
	s.Pod(s.t, &corev1.Pod{
		Name: claim,
		Spec: corev1.PodSpec{
			NodeName:                      "node",
			TerminationGracePeriodSeconds: new(int64(0)),
			Containers:                    []corev1.Container{{Name: "a", Image: "none"}},
			Volumes:                       []corev1.Volume{{Name: "data", VolumeSource: claimSource(claim)}},
		},
	})
}
