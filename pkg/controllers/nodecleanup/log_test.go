package nodecleanup

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2/ktesting"
)

func TestLogSaysWhoseVolumeWasLeftOnALostNode(t *testing.T) {
	pv := leftover(1, "gone")
	pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "default", Name: "data", UID: "deleted"}
	pv.Spec.CSI.VolumeHandle = "disk"
	inScene(t, func(s *scene) {
		s.pass(time.Hour)

		log := s.logger.GetSink().(ktesting.Underlier).GetBuffer().String()
		want := `Removed the PersistentVolume of nodes that are gone PVC="default/data" PV="pv-001" volumeHandle="disk"`
		if !strings.Contains(log, want) {
			s.Errorf("the log lacks %s", want)
		}
	}, pv)
}
