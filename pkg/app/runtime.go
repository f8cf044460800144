package app

import (
	"context"
	"errors"
	"io"
	"runtime"
	"runtime/debug"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"google.golang.org/grpc/grpclog"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/host"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
)

const (
	// gcPercent is the heap growth in percent that triggers a garbage collection. Go's default of 100 needs more memory
	// for a few percent less CPU; below 75 the CPU use grows faster than the memory falls.
	gcPercent = 75
	// limitShare is the part of the container's memory limit that becomes GOMEMLIMIT.
	limitShare = 0.9
	// executableBytes is the room that GOMEMLIMIT leaves for the pages of the executable. They count against the
	// container's limit too, and without room the kernel keeps evicting them and reading them back.
	executableBytes = 24 << 20
	// maxStartupProcs limits GOMAXPROCS during startup, when the caches decode their lists in parallel.
	maxStartupProcs = 4
	// procs is GOMAXPROCS after startup. One processor is enough for hundreds of volumes a second. More of them cost
	// wake-ups of idle threads: 15 % of the CPU on two cores, and more on bigger nodes.
	procs = 1
	// settleDelay is how long startup continues after the caches have synced. In that time the controllers go through
	// all cached objects, and serve the PVCs that have been waiting.
	settleDelay = time.Second
	// busyBytes is how much the process allocates within settleDelay, at least, while the controllers
	// are still going through a large cache. maxSettleDelays ends the wait for that to stop.
	busyBytes       = 16 << 20
	maxSettleDelays = 30
)

// silenceGRPC discards the log of gRPC, which has a format of its own; package driver logs failed connections. The
// logger is global and not guarded, so only Main may replace it, before gRPC is used.
func silenceGRPC() {
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard))
}

// setUpRuntime configures the Go runtime.
func setUpRuntime(logger klog.Logger, o *options.Options) {
	// A privileged container sees the cgroups of the whole node. FromCgroup finds its own among them.
	setUpMemory(logger, o.Environment, memlimit.FromCgroup)
	setUpProcs(logger, o.Environment, o.Connection.SetMaxProcs)
	if !o.HTTP.Pprof {
		runtime.MemProfileRate = 0 // nobody can read the heap profile, whose table takes a megabyte
	}
}

// setUpMemory sets GOGC and GOMEMLIMIT unless the environment does.
func setUpMemory(logger klog.Logger, env options.Environment, containerLimit memlimit.Provider) {
	if env.GOGC == "" {
		debug.SetGCPercent(gcPercent)
	}
	if env.GOMEMLIMIT != "" {
		return
	}
	switch bytes, err := containerLimit(); {
	case err == nil:
		limit := heapLimit(float64(bytes))
		debug.SetMemoryLimit(limit)
		logger.V(2).Info("The heap stays within the memory limit of the container",
			"containerBytes", bytes, "GOMEMLIMIT", limit)
	case errors.Is(err, memlimit.ErrNoLimit), errors.Is(err, memlimit.ErrNoCgroup),
		errors.Is(err, memlimit.ErrCgroupsNotSupported):
	default:
		logger.Info("Cannot read the memory limit of the container; if it has one, set GOMEMLIMIT", "reason", err.Error())
	}
}

// heapLimit returns GOMEMLIMIT for a container with that memory limit.
func heapLimit(containerBytes float64) int64 {
	limit := min(limitShare*containerBytes, containerBytes-executableBytes)
	// In a tiny container, so little would be left that the garbage collector would run all the time.
	return int64(max(limit, containerBytes/2))
}

// setUpProcs sets GOMAXPROCS unless the environment does. follow is --automaxprocs: use the CPU limit of the container,
// which is the default of the Go runtime.
func setUpProcs(logger klog.Logger, env options.Environment, follow bool) {
	switch {
	case env.GOMAXPROCS == "" && follow:
		runtime.SetDefaultGOMAXPROCS()
		logger.Info("GOMAXPROCS follows the CPU limit", "GOMAXPROCS", runtime.GOMAXPROCS(0))
	case env.GOMAXPROCS == "":
		runtime.GOMAXPROCS(min(runtime.GOMAXPROCS(0), maxStartupProcs))
	case follow:
		logger.Info("GOMAXPROCS keeps its value from the environment", "GOMAXPROCS", runtime.GOMAXPROCS(0))
	}
}

// settleRuntime gives back what only startup needs, unless ctx ends first. Call it when the caches have synced.
func settleRuntime(ctx context.Context, reduceProcs bool) {
	if host.Simulated(ctx) != nil {
		return
	}
	for range maxSettleDelays {
		before := allocatedBytes()
		select {
		case <-ctx.Done():
			return
		case <-time.After(settleDelay):
		}
		if reduceProcs {
			runtime.GOMAXPROCS(procs)
		}

		// All that is allocated during a collection counts as live, and raises the goal of the next
		// one. So forcing a collection on a busy process would increase its peak.
		if allocatedBytes()-before < busyBytes {
			debug.FreeOSMemory() // Decoding the initial lists takes twice as much memory as the caches do.
			return
		}
	}
}

func allocatedBytes() uint64 {
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return stats.TotalAlloc
}
