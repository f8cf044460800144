package provisioner

import (
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/deletions"
)

var undersized = answer{edit: func(v *csi.Volume) { v.CapacityBytes = 1 }}

// wantBoundAt checks that the claim "c" gets its PersistentVolume within ten seconds after that time.
func (w *world) wantBoundAt(at time.Duration) {
	w.Helper()
	if w.pass(at - time.Second - time.Since(w.driver.begin)); w.pv(pvOfC) != nil {
		w.Fatal("the claim has got a volume that the driver may be erasing")
	}
	if w.pass(10 * time.Second); w.pv(pvOfC) == nil || w.driver.volumeCount() != 1 {
		w.Errorf("PersistentVolume %v, %d volumes", w.pv(pvOfC), w.driver.volumeCount())
	}
}

func TestCrashesDoNotForgetARunningCleanup(t *testing.T) {
	t.Parallel()
	for name, afterRestart := range map[string]func(*world){
		"one crash": func(*world) {},
		"two crashes": func(w *world) {
			w.pass(time.Minute)
			w.die()
			w.start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(_ *testing.T, w *world) {
				w.driver.answers(undersized)
				w.driver.deletes = []answer{{after: time.Hour}}
				w.claim("c")
				w.pass(10 * time.Second)
				w.die()
				w.start()
				afterRestart(w)
				w.wantBoundAt(10*time.Second + deletions.MaxHold)
			})
		})
	}
}

// The next claim gets the same handle, when the operation of the cleanup has long ended.
func TestRunningCleanupOutlastsItsOperation(t *testing.T) {
	inWorld(t, nil, func(_ *testing.T, w *world) {
		w.driver.answers(undersized)
		w.driver.deletes = []answer{{after: time.Hour}}
		first := w.claim("first")
		w.pass(10 * time.Second)
		w.die()
		w.remove(first)
		w.driver.byName = map[string]answer{
			"pvc-uid-of-first": final,
			pvOfC:              {edit: func(v *csi.Volume) { v.VolumeId = "id-of-pvc-uid-of-first" }},
		}
		w.start()
		w.pass(time.Minute)
		w.wantTold(1, "Its operation has ended")
		w.die()
		w.start()
		w.driver.volumes = map[string]bool{}
		w.claim("c")
		w.wantBoundAt(10*time.Second + deletions.MaxHold)
		if w.leaseOf("first") != nil {
			w.Error("the record is left")
		}
	})
}

func TestAnsweredCleanupHoldsNothingAfterACrash(t *testing.T) {
	t.Parallel()
	for name, code := range map[string]codes.Code{"success": codes.OK, "a final error": codes.Internal} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.driver.answers(undersized)
				w.driver.deletes = always(answer{code: code})
				w.claim("c")
				w.pass(100 * time.Millisecond)
				w.die()
				w.start()
				if w.pass(time.Second); w.pv(pvOfC) == nil {
					t.Error("the claim waits")
				}
			})
		})
	}
}

func TestCleanupNeedsNoWrite(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		slow := undersized
		slow.after = time.Second
		w.driver.answers(slow, final, final, final, final)
		w.claim("c")
		w.pass(100 * time.Millisecond)
		w.api.failing(refuseWrites("leases"))
		w.pass(2 * time.Second)
		if w.deletes(1, false); w.driver.volumeCount() != 0 {
			t.Error("the volume is left")
		}
	})
}
