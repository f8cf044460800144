package nodecleanup

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// The PersistentVolume does not tell when it was released, and a resync does not begin the wait again.
func TestVolumeIsLeftAloneDuringItsDeleteDelay(t *testing.T) {
	pv := leftover(1, "gone")
	metav1.SetMetaDataAnnotation(&pv.ObjectMeta, wellknown.AnnDeleteDelay, "1h")
	inScene(t, func(s *scene) {
		s.pass(59 * time.Minute)
		if actions := s.client.Actions(); len(actions) != 0 {
			s.Errorf("requests during the delay: %v", actions)
		}
		s.onPV(pv, pv)
		s.pass(2*time.Minute + defaultVolumeGrace)
		if s.hasPV(pv.Name) {
			s.Error("the PersistentVolume stays after its delay")
		}
	}, pv)
}
