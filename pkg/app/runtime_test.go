package app

import (
	"math"
	"os"
	"runtime/debug"
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"k8s.io/klog/v2"
)

// The collector follows the container's memory limit and our own percentage, unless the environment says otherwise.
func TestMemoryLimitOfTheHeap(t *testing.T) { //nolint:paralleltest // it changes the process
	for name, tc := range map[string]struct {
		env       Environment
		err       error // in place of the container's limit
		limit     int64
		gcPercent int
	}{
		"a limit of the container":          {Environment{}, nil, 90 << 20, gcPercent},
		"none":                              {Environment{}, memlimit.ErrNoLimit, math.MaxInt64, gcPercent},
		"it cannot be read":                 {Environment{}, os.ErrPermission, math.MaxInt64, gcPercent},
		"a limit, and one of GOMEMLIMIT":    {Environment{memLimit: "50MiB"}, nil, math.MaxInt64, gcPercent},
		"a percentage of GOGC and no limit": {Environment{gc: "100"}, memlimit.ErrNoLimit, math.MaxInt64, 33},
	} {
		oldLimit, oldPercent := debug.SetMemoryLimit(math.MaxInt64), debug.SetGCPercent(33)
		setUpMemory(klog.Background(), tc.env, func() (uint64, error) { return 100 << 20, tc.err })
		if gotLimit, gotPercent := debug.SetMemoryLimit(oldLimit), debug.SetGCPercent(oldPercent); gotLimit != tc.limit || gotPercent != tc.gcPercent {
			t.Errorf("%s: limit %d at %d %%, want %d at %d %%", name, gotLimit, gotPercent, tc.limit, tc.gcPercent)
		}
	}
}
