package e2e

import (
	"context"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// The garbage collector is real. The test itself adopts the ReplicaSet, as the Deployment controller would.
func TestCapacityFollowsARecreatedWorkload(t *testing.T) {
	cluster.Long(t, "the owner is looked up at most every 10 seconds")
	t.Parallel()
	s := withDriver(t, memdriver.Config{})
	s.createOwnZone("a")
	s.Class(t, fixture.Class("late").WaitForFirstConsumer())
	o := s.Options("--enable-capacity", "--capacity-poll-interval=1s", "--capacity-ownerref-level=2")
	o.Env = deploymentPodEnvironment(t, s.World)
	sidecar.Start(t, o)
	s.waitForCapacityObjects(1)

	deployments := s.Client.AppsV1().Deployments(s.Namespace)
	old := must[*appsv1.Deployment](t)(deployments.Get(t.Context(), "a", metav1.GetOptions{}))
	if err := deployments.Delete(t.Context(), old.Name, metav1.DeleteOptions{PropagationPolicy: new(metav1.DeletePropagationOrphan)}); err != nil {
		t.Fatal(err)
	}
	await.Eventually(t, "the Deployment is gone", func(ctx context.Context) (bool, error) {
		_, err := deployments.Get(ctx, old.Name, metav1.GetOptions{})
		return err != nil, sidecar.IgnoreNotFound(err)
	})

	recreated := cluster.Create(t, deployments.Create, &appsv1.Deployment{Name: old.Name, Spec: old.Spec})
	sets := s.Client.AppsV1().ReplicaSets(s.Namespace)
	err := cluster.Modify(t.Context(), "a-1", sets.Get, sets.Update, func(set *appsv1.ReplicaSet) {
		set.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(recreated, appsv1.SchemeGroupVersion.WithKind("Deployment"))}
	})
	if err != nil {
		t.Fatal(err)
	}

	await.Eventually(t, "the new Deployment owns the capacity", func(ctx context.Context) (bool, error) {
		list, err := s.Client.StorageV1().CSIStorageCapacities(s.Namespace).List(ctx, metav1.ListOptions{})
		return err == nil && len(list.Items) == 1 && metav1.IsControlledBy(&list.Items[0], recreated), err
	})
}
