package nodecleanup

import (
	"net/http"
	"testing"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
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

func TestVolumeIsLeftAloneDuringTheDeleteDelayOfItsClass(t *testing.T) {
	class := &storagev1.StorageClass{Name: "delayed", Provisioner: testDriver}
	metav1.SetMetaDataAnnotation(&class.ObjectMeta, wellknown.AnnDeleteDelay, "1h")
	pv := leftover(1, "gone")
	pv.Spec.StorageClassName = class.Name
	inScene(t, func(s *scene) {
		s.pass(59 * time.Minute)
		if !s.hasPV(pv.Name) {
			s.Error("the PersistentVolume was removed during the delay of its class")
		}
		s.pass(2*time.Minute + defaultVolumeGrace)
		if s.hasPV(pv.Name) {
			s.Error("the PersistentVolume stays after the delay")
		}
	}, class, pv)
}

func TestClockThatIsAheadDoesNotEndTheDelay(t *testing.T) {
	inScene(t, func(s *scene) {
		serverNow := time.Now().UTC().Add(-96 * time.Hour)
		s.clock.Observe(&http.Response{StatusCode: http.StatusOK, Header: http.Header{"Date": {serverNow.Format(http.TimeFormat)}}})
		pv := leftover(1, "gone")
		metav1.SetMetaDataAnnotation(&pv.ObjectMeta, wellknown.AnnDeleteDelay, "2h")
		pv.Status.LastPhaseTransitionTime = &metav1.Time{Time: serverNow.Add(-time.Hour)}
		if err := s.client.Tracker().Add(pv); err != nil {
			s.Fatal(err)
		}
		s.onPV(nil, pv)
		s.pass(59 * time.Minute)
		if !s.hasPV(pv.Name) {
			s.Error("the PersistentVolume was removed during its delay")
		}
		s.pass(2*time.Minute + defaultVolumeGrace)
		if s.hasPV(pv.Name) {
			s.Error("the PersistentVolume stays after its delay")
		}
	})
}
