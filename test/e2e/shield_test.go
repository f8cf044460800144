package e2e

import (
	"testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// releaseShielded deletes the PVC of the data, and waits until its PV has the shield.
func (s *environment) releaseShielded(data userData) {
	s.t.Helper()
	s.release(data.pv)
	s.awaitPV(data.pv.Name, "has the shield", shield.Has)
}

func TestWaitingVolumeSurvivesARollback(t *testing.T) {
	t.Parallel()
	s := withFiles(t, memdriver.Habits{})
	s.startLeader(controllerPod)
	data := s.createAndFill("data", s.Class(t, fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, "24h")))
	s.releaseShielded(data)
	s.bringOriginalBack()
	s.wantIntact(data)
}
