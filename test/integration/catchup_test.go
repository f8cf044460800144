package integration

import (
	"context"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// CaughtUp becomes true for a resource with its next change after CatchUp.
func TestCachesCatchUp(t *testing.T) {
	t.Parallel()
	c := newClients(t)
	ns := newNamespace(t, c.Core)
	i := startInformers(t, c, "d")
	resources := []cluster.Resource{cluster.Claims, cluster.PVs}
	for _, resource := range resources {
		if i.CaughtUp(resource) {
			t.Errorf("cache %d has caught up before CatchUp", resource)
		}
	}
	i.CatchUp(t.Context())
	claim := fixture.Claim("c").Namespace(ns).Obj()
	claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	controlplane.Create(t, c.Core.CoreV1().PersistentVolumeClaims(ns).Create, claim)
	pv := fixture.PV("catch-up-" + ns).Driver("d").Handle("h").Obj()
	pv.Spec.AccessModes, pv.Spec.Capacity = claim.Spec.AccessModes, corev1.ResourceList{corev1.ResourceStorage: *claim.Spec.Resources.Requests.Storage()}
	controlplane.Create(t, c.Core.CoreV1().PersistentVolumes().Create, pv)
	t.Cleanup(func() {
		if err := c.Core.CoreV1().PersistentVolumes().Delete(context.WithoutCancel(t.Context()), pv.Name, metav1.DeleteOptions{}); err != nil {
			t.Log(err)
		}
	})
	for _, resource := range resources {
		await.Until(t, "the cache has caught up", func() bool { return i.CaughtUp(resource) })
	}
}
