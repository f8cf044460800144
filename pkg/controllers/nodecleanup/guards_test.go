package nodecleanup

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// ClaimsAskingFor knows of one claim, which asks for the volume "asked-for" under a new name.
func (*scene) ClaimsAskingFor(pvName string) []*corev1.PersistentVolumeClaim {
	if pvName != "asked-for" {
		return nil
	}
	return []*corev1.PersistentVolumeClaim{fixture.Claim("copy").UID("copy").Volume(pvName).Obj()}
}

func TestWhichClaimsKeepAVolumeOfALostNode(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		pvName, volumeName string
		stays              bool
	}{
		"the claim of its old name asks for it": {"pv", "pv", true},
		"a claim of another name asks for it":   {"asked-for", "other", true},
		"a claim waits to be rebound in vain":   {"pv", "", false},
	} {
		t.Run(name, func(t *testing.T) {
			pv := leftover(1, "gone")
			pv.Name, pv.Spec.StorageClassName, pv.Annotations[wellknown.AnnDeleteDelay] = tc.pvName, "c", "1s"
			pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "default", Name: "data", UID: "deleted"}
			inScene(t, func(s *scene) {
				s.pass(time.Hour)
				if s.hasPV(pv.Name) != tc.stays {
					s.Errorf("the PersistentVolume exists: %t", !tc.stays)
				}
			}, pv, fixture.Claim("data").UID("again").For(testDriver).Class("c").Volume(tc.volumeName).Obj())
		})
	}
}
