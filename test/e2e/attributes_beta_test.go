package e2e

import (
	"testing"

	storagev1beta1 "k8s.io/api/storage/v1beta1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

func TestAttributesClassOfTheBetaAPI(t *testing.T) {
	t.Parallel()
	cluster.Shared(t).Require(t, cluster.Feature{Name: "The beta API of VolumeAttributesClass", Since: "1.31"})
	if cluster.Shared(t).Has(cluster.Feature{Since: "1.37"}) {
		t.Skip("Kubernetes 1.37 has removed the beta API of VolumeAttributesClass: run `make test-versions`")
	}
	const gate = "--feature-gates=VolumeAttributesClass=true"
	c := cluster.StartForTest(t, cluster.Options{
		APIServerArgs:         []string{gate, "--runtime-config=storage.k8s.io/v1beta1=true,storage.k8s.io/v1/volumeattributesclasses=false"},
		ControllerManagerArgs: []string{gate},
	})
	w := sidecar.NewWorld(t, c, memdriver.Config{})
	cluster.Create(t, w.Client.StorageV1beta1().VolumeAttributesClasses().Create, &storagev1beta1.VolumeAttributesClass{
		Name:       "gold",
		DriverName: w.Driver.Name(),
		Parameters: map[string]string{"iops": "9"},
	})
	if _, err := w.Client.StorageV1().VolumeAttributesClasses().Get(t.Context(), "gold", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Fatalf("reading the class from v1 returns %v, want that version not to be served", err)
	}

	sidecar.Start(t, w.Options())
	w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("c"))).AttributesClass("gold"))
	w.Bound(t, "data")
	if got := w.Driver.Volumes()[0].Mutable; got["iops"] != "9" {
		t.Errorf("the volume has the mutable parameters %v", got)
	}
}
