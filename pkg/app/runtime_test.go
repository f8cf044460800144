package app

import (
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// The collector follows the container's memory limit and our own percentage, unless the environment says otherwise.
func TestMemoryLimitOfTheHeap(t *testing.T) { //nolint:paralleltest // it changes the process
	for name, tc := range map[string]struct {
		env       options.Environment
		err       error // in place of the container's limit
		limit     int64
		gcPercent int
	}{
		"a limit of the container":          {options.Environment{}, nil, 76 << 20, gcPercent},
		"none":                              {options.Environment{}, memlimit.ErrNoLimit, math.MaxInt64, gcPercent},
		"it cannot be read":                 {options.Environment{}, os.ErrPermission, math.MaxInt64, gcPercent},
		"a limit, and one of GOMEMLIMIT":    {options.Environment{GOMEMLIMIT: "50MiB"}, nil, math.MaxInt64, gcPercent},
		"a percentage of GOGC and no limit": {options.Environment{GOGC: "100"}, memlimit.ErrNoLimit, math.MaxInt64, 33},
	} {
		oldLimit, oldPercent := debug.SetMemoryLimit(math.MaxInt64), debug.SetGCPercent(33)
		setUpMemory(klog.Background(), tc.env, func() (uint64, error) { return 100 << 20, tc.err })
		if gotLimit, gotPercent := debug.SetMemoryLimit(oldLimit), debug.SetGCPercent(oldPercent); gotLimit != tc.limit || gotPercent != tc.gcPercent {
			t.Errorf("%s: limit %d at %d %%, want %d at %d %%", name, gotLimit, gotPercent, tc.limit, tc.gcPercent)
		}
	}
}

func TestHeapLimitLeavesRoomForTheExecutable(t *testing.T) {
	t.Parallel()
	for containerMiB, wantMiB := range map[float64]int64{1000: 900, 240: 216, 104: 80, 48: 24, 32: 16, 20: 10} {
		if got := heapLimit(containerMiB * (1 << 20)); got != wantMiB<<20 {
			t.Errorf("a container of %v MiB gets %d bytes, want %d MiB", containerMiB, got, wantMiB)
		}
	}
}

func TestRuntimeSettlesASecondAfterTheCachesHaveSynced(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for _, tc := range []struct {
		reduce                      bool
		available, atStart, settled int
	}{{true, 16, 4, 1}, {true, 2, 2, 1}, {false, 2, 2, 2}} {
		runtime.GOMAXPROCS(tc.available)
		setUpProcs(klog.Background(), options.Environment{}, false)
		synctest.Test(t, func(t *testing.T) {
			before := forcedCollections()
			wantAfter := func(wait time.Duration, wantProcs int, wantCollections uint32) {
				synctest.Sleep(wait)
				if got, collections := runtime.GOMAXPROCS(0), forcedCollections()-before; got != wantProcs || collections != wantCollections {
					t.Errorf("%+v: %d processors and %d collections, want %d and %d", tc, got, collections, wantProcs, wantCollections)
				}
			}
			go settleRuntime(t.Context(), tc.reduce)
			wantAfter(999*time.Millisecond, tc.atStart, 0)
			wantAfter(time.Millisecond, tc.settled, 1)
		})
	}
}

func forcedCollections() uint32 {
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return stats.NumForcedGC
}

func TestMemoryIsNotFreedWhileTheProcessIsBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		before := forcedCollections()
		go settleRuntime(t.Context(), false)
		synctest.Wait()
		runtime.KeepAlive(make([]byte, busyBytes))

		for want := range uint32(2) {
			synctest.Sleep(settleDelay)
			if got := forcedCollections() - before; got != want {
				t.Errorf("%d forced collections after %d calm intervals", got, want)
			}
		}
	})
}
