package deleted

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

const (
	sentDoubt     = "the driver may have been asked to delete the volume at"
	dataProtected = "the volume is protected now"
)

// sent gives the PV the stamp of a DeleteVolume call of that age.
func sent(age time.Duration) change {
	return onVolume(wellknown.AnnDeletionSent, noon.Add(-age).Format(time.RFC3339))
}

func TestUndeleteAfterDeleteVolumeWasSent(t *testing.T) {
	t.Parallel()
	const release = time.Hour
	for name, tc := range map[string]struct {
		world             change
		command, outcomes string
		saying            string
	}{
		"Retain came too late":      {all(retained, sent(time.Minute)), "data", "exit 1 reserved", sentDoubt},
		"a delay came too late":     {sent(time.Minute), "data", "exit 1 reserved", sentDoubt},
		"the deletion still fails":  {all(noDelay, sent(time.Minute)), "data", "exit 1 reserved", sentDoubt},
		"in the second of release":  {all(retained, sent(release)), "data", "exit 1 reserved", sentDoubt},
		"no time of release":        {all(retained, sent(2*release), noReleaseTime), "data", "exit 1 reserved", sentDoubt},
		"reserved manually":         {all(retained, sent(time.Minute), reservedFor("data")), "data", "exit 1 reserved", sentDoubt},
		"under another name":        {all(retained, sent(time.Minute)), "data --as-claim=look", "exit 1 bound", sentDoubt},
		"before the last release":   {all(retained, sent(release+time.Second)), "data", "exit 0 reserved", dataProtected},
		"an old stamp, and a delay": {sent(2 * release), "data", "exit 0 reserved", dataProtected},
		"it is no time":             {all(retained, onVolume(wellknown.AnnDeletionSent, "x")), "data", "exit 0 reserved", dataProtected},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := simulate(t, phase(corev1.VolumeReleased, release), tc.world)
			s.want(tc.command, tc.outcomes, tc.saying)
			s.want(tc.command, tc.outcomes, tc.saying) // The reservation has erased the time of the release.
			if s.pv("v").Annotations[wellknown.AnnDeletionSent] == "" {
				t.Error("the stamp is gone, so a new PVC of the directory would not wait after a restart")
			}
		})
	}
}

func TestRecreatedPVKeepsTheStampAndItsDoubt(t *testing.T) {
	t.Parallel()
	s := simulate(t, forcedOut, phase(corev1.VolumeReleased, time.Hour), sent(time.Minute))
	s.want("data", "exit 1 reserved+Retain", sentDoubt)
	s.want("data", "exit 1 reserved", sentDoubt)
}

func TestOldStampDoesNotHinderTheRescueOfATerminatingPVC(t *testing.T) {
	t.Parallel()
	s := simulate(t, bothDeleted, sent(time.Minute))
	s.want("data", "exit 1 retained+Retain", pasted)
	s.want(pasted, "exit 0 bound", "")
}

func TestDeletedNamesTheCallThatWasSent(t *testing.T) {
	t.Parallel()
	for age, want := range map[time.Duration]bool{time.Minute: true, 2 * time.Hour: false} {
		w := newWorld(retained, sent(age))
		e := w.entries(w.findVolumes((*volume).lacksClaim))[0]
		if e.Deletion != deletionRetained || strings.Contains(e.Cause, sentDoubt) != want {
			t.Errorf("with a stamp of %s ago, got %s: %s", age, e.Deletion, e.Cause)
		}
	}
}
