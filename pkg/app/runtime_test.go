package app

import (
	"math"
	"os"
	"runtime/debug"
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
)

// The collector follows the container's memory limit and our own percentage, unless the environment says otherwise.
func TestMemoryLimitOfTheHeap(t *testing.T) { //nolint:paralleltest // it changes the process
	for name, tc := range map[string]struct {
		env       options.Environment
		err       error // in place of the container's limit
		limit     int64
		gcPercent int
	}{
		"a limit of the container":          {options.Environment{}, nil, 90 << 20, gcPercent},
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
