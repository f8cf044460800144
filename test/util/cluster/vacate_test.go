package cluster

import (
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestFinishedTestRemovesOnlyItsOwnPVs(t *testing.T) {
	c := Shared(t)
	pvs := c.Client().CoreV1().PersistentVolumes()
	foreign := Create(t, pvs.Create, fixture.PV(namespace(t, c)).Driver("d").Class("c").Obj())

	var own []string
	t.Run("a test with PVs", func(t *testing.T) {
		ns := namespace(t, c)
		for _, pv := range []*fixture.PVBuilder{
			fixture.PV("by-name-" + ns).Driver("d"),
			fixture.PV("by-class").Driver("d").Class("c-" + ns),
			fixture.PV("by-driver").Driver(ns + ".example.com"),
			fixture.PV("by-claim").Driver("d").BoundTo(fixture.Claim("data").Namespace(ns).Obj()),
		} {
			own = append(own, Create(t, pvs.Create, pv.Finalizer("example.com/held").Obj()).Name)
		}
	})

	for _, name := range own {
		if _, err := pvs.Get(t.Context(), name, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
			t.Errorf("get PV %s: want NotFound, got %v", name, err)
		}
	}
	if _, err := pvs.Get(t.Context(), foreign.Name, metav1.GetOptions{}); err != nil {
		t.Errorf("get the PV of a running test: %v", err)
	}
}
