package provisioner

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// The cache still shows a Terminating source with the finalizer that clone protection has just removed.
func TestNoCloneStartsFromASourceThatHasLostItsFinalizer(t *testing.T) {
	t.Parallel()
	const other = "example.com/other"
	for name, tc := range map[string]struct {
		unseen    func(*world)
		wantCalls int
	}{
		"it still has the finalizer": {unseen: func(*world) {}, wantCalls: 1},
		"it is gone":                 {unseen: func(w *world) { w.api.vanishUnseen(keyOf(w.live("src"))) }},
		"another finalizer keeps it": {unseen: func(w *world) {
			live := w.live("src")
			live.Finalizers = []string{other}
			w.api.putUnseen(live)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.origin("src")
				w.change("src", func(claim *corev1.PersistentVolumeClaim) {
					claim.Finalizers = []string{wellknown.FinalizerCloneSource, other}
				})
				w.terminate("src")
				tc.unseen(w)
				w.clone("c", "src")
				w.pass(time.Minute)
				if calls := len(w.driver.createCalls()); calls != tc.wantCalls {
					t.Errorf("%d calls of CreateVolume, want %d; events: %q", calls, tc.wantCalls, w.events.having("Warning"))
				}
			})
		})
	}
}
