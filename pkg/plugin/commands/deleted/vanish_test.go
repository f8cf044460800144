package deleted

import (
	"testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/undo"
)

func onlyFinalizers(names ...string) change { return func(w *world) { w.pv.Finalizers = names } }

// The sidecar removes its finalizer from a PersistentVolume that gets Retain.
func TestRestartLetsNoVolumeVanish(t *testing.T) {
	t.Parallel()
	ours := onlyFinalizers(wellknown.FinalizerPV)
	for name, tc := range map[string]struct {
		world      change
		wantRetain bool
	}{
		"our finalizer is the last":    {all(forcedOut, ours), false},
		"PV protection is about to go": {all(forcedOut, ours, pvFinalizer(undo.FinalizerPVInUse)), false},
		"the attacher holds it":        {all(forcedOut, ours, pvFinalizer(attacher)), true},
		"the PVC holds it":             {all(bothDeleted, ours, pvFinalizer(undo.FinalizerPVInUse)), true},
	} {
		s := simulate(t, tc.world)
		if _, output := s.undelete("data --restart"); deleteguard.Retains(s.pv("old-data")) != tc.wantRetain {
			t.Errorf("%s: want Retain to be %t after:\n%s", name, tc.wantRetain, output)
		}
	}
}

// The pod may still have that other volume, which nothing protects.
func TestRestartStopsNoPodWhileANamesakeIsVanishing(t *testing.T) {
	t.Parallel()
	s := simulate(t, recreatedByWeb, second, attached, pvDeleted, onlyFinalizers(wellknown.FinalizerPV))
	if s.want(pasted, "exit 1 refused", "without --restart"); len(s.deletions) > 0 {
		t.Fatalf("it has deleted %v", s.deletions)
	}
	s.want("pv/old-data", "exit 0 reserved+Retain", "pv/w recreated")
	s.want(pasted, "exit 0 bound+Retain", "")
}
