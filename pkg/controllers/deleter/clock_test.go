package deleter

import (
	"testing"
	"time"

	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// delayOfThreeDays configures a sidecar whose clock is ahead of the Date header by skew.
func delayOfThreeDays(skew time.Duration) func(*kit.Setup) {
	return func(s *kit.Setup) {
		s.ClockSkew = skew
		s.Settings.DeleteDelay = 3 * day
	}
}

// A deleter that requeued the volume by the local clock would spin, and the simulated time would never advance.
func TestDelayWithClockSkew(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		skew, apparentAge, deletedAfter time.Duration
		announcements                   int
	}{
		"just released":               {4 * day, 4 * day, 3 * day, 1},
		"released before a restart":   {4 * day, 5 * day, 2 * day, 0},
		"a proxy's clock is ahead":    {-4 * day, 0, 3 * day, 1},
		"a proxy's clock is far back": {1000 * day, day, 3 * day, 1},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.configure = delayOfThreeDays(tc.skew)
				pv := releasedAgo(released("pv"), tc.apparentAge)
				w.add(pv)
				w.start()
				w.wantOnePatchEach(pv) // The patch copies the delay.
				w.wantGauges(1, 0)
				w.wantEvents(tc.announcements, "Delete delay")
				w.pass(4 * day)
				w.wantCallsAt(tc.deletedAfter)
			})
		})
	}
}

func TestClockSkewDoesNotPostponeADelayWithoutATimestamp(t *testing.T) {
	inWorld(t, func(w *world) {
		w.configure = delayOfThreeDays(4 * day)
		w.add(released("pv").Obj())
		w.start()
		w.pass(4 * day)
		w.wantCallsAt(3 * day)
	})
}

func TestClockSkewPostponesTheDelayOfATwin(t *testing.T) {
	inWorld(t, func(w *world) {
		w.configure = delayOfThreeDays(4 * day)
		w.add(releasedAgo(released("due").Handle("h"), 10*day), releasedAgo(released("waits").Handle("h"), 5*day))
		w.start()
		w.pass(2*day - time.Minute)
		w.wantCalls(0)
		w.pass(2 * time.Minute)
		w.wantPV("due", false)
		w.wantPV("waits", false)
	})
}
