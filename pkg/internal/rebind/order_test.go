package rebind

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/test/fixture"
)

func TestLastOfTwoReleasesInOneSecondIsNamed(t *testing.T) {
	t.Parallel()
	releasedAs := func(name, version string) PassedOver {
		pv := fixture.PV(name).Phase(corev1.VolumeReleased).Obj()
		pv.ResourceVersion = version
		return PassedOver{Volume: Volume{PV: pv}, Reason: FilledElsewhere}
	}
	got := Unexpected([]PassedOver{releasedAs("a", "99"), releasedAs("last", "100"), releasedAs("z", "98")})
	if len(got) != 1 || got[0].PV.Name != "last" {
		t.Errorf("got %v", got)
	}
}
