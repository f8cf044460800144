package provisioner

import (
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// winnersPV is the PV that another sidecar has saved for the claim c.
func (w *world) winnersPV() *fixture.PVBuilder {
	return fixture.PV(pvOfC).ProvisionedBy(driverName).Handle("of-the-winner").BoundTo(w.live("c"))
}

func TestLostRaceForThePVIsNoFailure(t *testing.T) {
	t.Parallel()
	for name, failedDeletes := range map[string]int{"the extra volume is deleted": 0, "its deletion fails": 1} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.driver.answers(answer{after: time.Second})
				for range failedDeletes {
					w.driver.deletes = append(w.driver.deletes, answer{code: codes.Internal})
				}
				w.claim("c")
				w.pass(500 * time.Millisecond)
				w.put(w.winnersPV().Obj())
				w.pass(time.Minute)
				w.wantVolumes(0)
				if got := w.events.having("Warning"); len(got) != failedDeletes || counted(t, w.c.metrics.extraVolumes) != 1 {
					t.Errorf("events %v, %v extra volumes", got, counted(t, w.c.metrics.extraVolumes))
				}
				if got := counted(t, w.c.metrics.saveFailed); got != 0 || w.inLog("Cannot save") {
					t.Errorf("%v failed saves", got)
				}
			})
		})
	}
}

func TestCachedPVEndsTheWaitForTheRecord(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		pv    func(*world) *fixture.PVBuilder
		calls int
	}{
		"the winner's PV": {(*world).winnersPV, 0},
		"a PV of another driver": {func(w *world) *fixture.PVBuilder {
			return fixture.PV("pv").Driver("other").Handle("h").BoundTo(w.live("c"))
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.delay("create", "leases", 8*time.Second)
				w.claim("c")
				w.pass(time.Second)
				w.put(tc.pv(w).Obj())
				w.pass(time.Minute)
				if calls := len(w.driver.createCalls()); calls != tc.calls || len(w.events.having("Warning")) != tc.calls {
					t.Errorf("%d calls, events %v", calls, w.events.having())
				}
				if w.wantVolumes(tc.calls); w.leaseOf("c") != nil {
					t.Errorf("the Lease %v is left", w.leaseOf("c"))
				}
			})
		})
	}
}
