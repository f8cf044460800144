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
	clientfeatures "k8s.io/client-go/features"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// These constants tune the Go runtime for a sidecar that should use little memory and CPU.
const (
	// gcPercent is the value of GOGC. Go's default of 100 saves a few percent of CPU but needs more
	// memory. Below 75, CPU use grows faster than memory use falls.
	gcPercent = 75
	// memoryLimitFraction is the largest part of the container's memory limit that GOMEMLIMIT gets.
	memoryLimitFraction = 0.9
	// executableBytes is the room that GOMEMLIMIT leaves for the executable's pages, which also count
	// against the container's limit. Without that room, the kernel keeps evicting and rereading them.
	executableBytes = 24 << 20

	// maxStartupProcs limits GOMAXPROCS during startup, when the caches decode their lists in parallel.
	maxStartupProcs = 4
	// steadyProcs is GOMAXPROCS after startup. One processor handles hundreds of volumes a second. With
	// more, waking idle threads costs 15% of the CPU time on two cores, and more on bigger nodes.
	steadyProcs = 1

	// settleDelay is how long startup continues after the caches have synced. In that time, the
	// controllers process all cached objects and provision the PVCs that have been waiting.
	settleDelay = time.Second
	// busyBytes is how much the process must allocate within one settleDelay to count as still busy.
	busyBytes = 16 << 20
	// maxSettleDelays limits how many times settleRuntime waits for busy controllers.
	maxSettleDelays = 30
)

// silenceGRPC discards gRPC's log, which has its own format. Package driver logs failed connections
// instead. The logger is an unsynchronized global, so only Main may replace it, before gRPC is used.
func silenceGRPC() {
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard))
}

// setUpRuntime configures memory limits, GOMAXPROCS, the decoding of watches and heap profiling at
// startup.
func setUpRuntime(logger klog.Logger, o *options.Options) {
	// A privileged container sees the cgroups of the whole node. FromCgroup finds its own among them.
	setUpMemory(logger, o.Environment, memlimit.FromCgroup)
	setUpProcs(logger, o.Environment, o.Connection.SetMaxProcs)
	setUpWatchDecoding(logger, o.Environment)
	if !o.HTTP.Pprof {
		runtime.MemProfileRate = 0 // Nobody can read the heap profile, and its table takes a megabyte.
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
		// There is no container limit to stay within.
	default:
		logger.Info("Cannot read the memory limit of the container; if it has one, set GOMEMLIMIT", "reason", err.Error())
	}
}

// heapLimit returns GOMEMLIMIT for a container with that memory limit.
func heapLimit(containerBytes float64) int64 {
	limit := min(memoryLimitFraction*containerBytes, containerBytes-executableBytes)
	// Use at least half, or the garbage collector would run all the time in a tiny container.
	return int64(max(limit, containerBytes/2))
}

// setUpProcs sets GOMAXPROCS unless the environment does. With followCPULimit (--automaxprocs), it
// uses the container's CPU limit, which is the Go runtime's default.
func setUpProcs(logger klog.Logger, env options.Environment, followCPULimit bool) {
	switch {
	case env.GOMAXPROCS == "" && followCPULimit:
		runtime.SetDefaultGOMAXPROCS()
		logger.Info("GOMAXPROCS follows the CPU limit", "GOMAXPROCS", runtime.GOMAXPROCS(0))
	case env.GOMAXPROCS == "":
		runtime.GOMAXPROCS(min(runtime.GOMAXPROCS(0), maxStartupProcs)) // GOMAXPROCS(0) only reads the value.
	case followCPULimit:
		logger.Info("GOMAXPROCS keeps its value from the environment", "GOMAXPROCS", runtime.GOMAXPROCS(0))
	}
}

// setUpWatchDecoding turns off client-go's concurrent decoding, unless the environment sets that
// feature gate. It would start a goroutine for each object of a streaming list, and for each later
// event of that watch. That costs CPU time, and gains nothing on the few processors that we use.
func setUpWatchDecoding(logger klog.Logger, env options.Environment) {
	// A program that calls Main may have replaced client-go's gates with others, which it sets itself.
	gates, canSet := clientfeatures.FeatureGates().(interface {
		Set(feature clientfeatures.Feature, enabled bool) error
	})
	if !canSet || env.ConcurrentDecoding != "" {
		return
	}
	if err := gates.Set(clientfeatures.WatchListClientConcurrentDecoding, false); err != nil {
		logger.Info("Cannot turn off the concurrent decoding of watches", "reason", err.Error())
	}
}

// settleRuntime releases the memory that only startup needed and, if reduceProcs is true, lowers
// GOMAXPROCS. Call it once the caches have synced. It returns early if ctx ends.
func settleRuntime(ctx context.Context, reduceProcs bool) {
	if process.Simulated(ctx) != nil {
		return // A process that a test simulates must leave the Go runtime alone.
	}

	for range maxSettleDelays {
		allocatedBeforeDelay := allocatedBytes()
		select {
		case <-ctx.Done():
			return
		case <-time.After(settleDelay):
		}
		if reduceProcs {
			runtime.GOMAXPROCS(steadyProcs)
		}

		// Force a garbage collection only once the controllers are idle. Memory that is allocated
		// during a collection counts as live and raises the heap goal, so a busy process would grow.
		if allocatedBytes()-allocatedBeforeDelay < busyBytes {
			debug.FreeOSMemory() // Decoding the initial lists took twice as much memory as the caches need.
			return
		}
	}
}

func allocatedBytes() uint64 {
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return stats.TotalAlloc
}
