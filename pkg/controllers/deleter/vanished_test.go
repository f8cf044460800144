package deleter

import (
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// changeRetainToDelete starts the Controller with a retained, released PV, and changes its policy.
func (w *world) changeRetainToDelete() {
	pv := released("pv").Handle("disk").Policy(corev1.PersistentVolumeReclaimRetain).Obj()
	pv.Finalizers = nil
	w.add(pv)
	w.start()

	pv = w.pv("pv")
	pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
	w.update(pv)
}

func TestVolumeOfAVanishedPVIsReportedAndKept(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		prepare                func(*world)
		wantCalls, wantReports int
	}{
		"before the first attempt": {func(w *world) { w.recordsTake = time.Second }, 0, 1},
		"before a stop":            {func(w *world) { w.recordsTake = time.Hour }, 0, 1},
		"after a failed call":      {func(w *world) { w.script([]reply{{0, codes.Internal}}) }, 1, 1},
		"during a failing call":    {func(w *world) { w.script([]reply{{time.Second, codes.Internal}}) }, 1, 1},
		"during a successful call": {func(w *world) { w.script([]reply{{time.Second, codes.OK}}) }, 1, 0},
		"another PV has the handle": {func(w *world) {
			w.add(fixture.PV("static").Driver(driverName).Handle("disk").Obj())
		}, 0, 0},
		"an Available PV has the handle": {func(w *world) {
			static := fixture.PV("static").Driver(driverName).Handle("disk").Policy(corev1.PersistentVolumeReclaimDelete)
			w.add(static.Phase(corev1.VolumeAvailable).Obj())
		}, 0, 1},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				tc.prepare(w)
				w.changeRetainToDelete()
				w.remove("pv")
				w.pass(time.Minute)
				if w.recordsTake > time.Minute {
					w.stop()
				}

				w.wantCalls(tc.wantCalls)
				w.wantEvents(tc.wantReports, "Warning VolumeKept", `"disk"`)
			})
		})
	}
}

func TestPVThatIsLeftToTheSidecarIsNotReported(t *testing.T) {
	inWorld(t, func(w *world) {
		w.changeRetainToDelete()
		w.pass(time.Minute)

		w.wantCalls(1)
		w.wantPV("pv", false)
		w.wantEvents(0)
	})
}

func TestPVThatIsForcedAwayAfterAFailedCallKeepsItsVolume(t *testing.T) {
	inWorld(t, func(w *world) {
		w.script([]reply{{0, codes.Internal}})
		w.add(released("pv").Obj())
		w.start()
		w.remove("pv")
		w.pass(time.Hour)
		w.wantCalls(1)
	})
}
