package app

import (
	"errors"
	"io"
	"runtime"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"google.golang.org/grpc/grpclog"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
)

const (
	// gcPercent is the heap growth in percent that triggers a garbage collection. Go's default of 100 needs more memory
	// for a few percent less CPU; below 75 the CPU use grows faster than the memory falls.
	gcPercent = 75
	// limitShare is the part of the container's memory limit that becomes GOMEMLIMIT.
	limitShare = 0.9
	// procs is GOMAXPROCS. One processor is enough for hundreds of volumes a second. More of them cost wake-ups of idle
	// threads: 15 % of the CPU on two cores, and more on bigger nodes.
	procs = 1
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
		limit := int64(limitShare * float64(bytes))
		debug.SetMemoryLimit(limit)
		logger.V(2).Info("The heap stays within the memory limit of the container",
			"containerBytes", bytes, "GOMEMLIMIT", limit)
	case errors.Is(err, memlimit.ErrNoLimit), errors.Is(err, memlimit.ErrNoCgroup),
		errors.Is(err, memlimit.ErrCgroupsNotSupported):
	default:
		logger.Info("Cannot read the memory limit of the container; if it has one, set GOMEMLIMIT", "reason", err.Error())
	}
}

// setUpProcs sets GOMAXPROCS unless the environment does. follow is --automaxprocs: use the CPU limit of the container,
// which is the default of the Go runtime.
func setUpProcs(logger klog.Logger, env options.Environment, follow bool) {
	switch {
	case env.GOMAXPROCS == "" && follow:
		runtime.SetDefaultGOMAXPROCS()
		logger.Info("GOMAXPROCS follows the CPU limit", "GOMAXPROCS", runtime.GOMAXPROCS(0))
	case env.GOMAXPROCS == "":
		runtime.GOMAXPROCS(procs)
	case follow:
		logger.Info("GOMAXPROCS keeps its value from the environment", "GOMAXPROCS", runtime.GOMAXPROCS(0))
	}
}
