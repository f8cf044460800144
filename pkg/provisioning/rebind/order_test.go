package rebind

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestLastOfTwoReleasesInOneSecondIsNamed(t *testing.T) {
	t.Parallel()
	releasedAs := func(name, version string) PassedOver {
		pv := fixture.PV(name).Phase(corev1.VolumeReleased).Obj()
		pv.ResourceVersion = version
		return PassedOver{PV: pv, Reason: FilledElsewhere}
	}
	got := Unexpected([]PassedOver{releasedAs("a", "99"), releasedAs("last", "100"), releasedAs("z", "98")})
	if len(got) != 1 || got[0].PV.Name != "last" {
		t.Errorf("got %v", got)
	}
}

func TestVolumeOfTheLastClaimIsNamedIfAnOlderOneIsReleasedLater(t *testing.T) {
	t.Parallel()
	boundAt := func(name, claimVersion string, phase corev1.PersistentVolumePhase) PassedOver {
		pv := fixture.PV(name).BoundTo(fixture.Claim("data").UID(name).Obj()).Phase(phase).Obj()
		pv.Spec.ClaimRef.ResourceVersion = claimVersion
		return PassedOver{PV: pv, Reason: FilledElsewhere}
	}
	got := Unexpected([]PassedOver{
		boundAt("oldest", "8", corev1.VolumeReleased), boundAt("missed", "9", corev1.VolumeBound), boundAt("latest", "10", corev1.VolumeReleased),
	})
	if len(got) != 2 || got[0].PV.Name != "missed" || got[1].PV.Name != "latest" {
		t.Errorf("got %v", got)
	}
}
