package app

import (
	"runtime"
	"runtime/debug"

	"k8s.io/klog/v2"
)

const (
	// gcPercent is the heap growth in percent that triggers a garbage collection. Go's default of 100 needs more memory for a few percent less
	// CPU; below 75 the CPU use grows faster than the memory falls.
	gcPercent = 75
	// limitShare is the part of the container's memory limit that becomes GOMEMLIMIT.
	limitShare = 0.9
	// procs is GOMAXPROCS. One processor is enough for hundreds of volumes a second. More of them cost wake-ups of idle threads: 15 % of the
	// CPU on two cores, and more on bigger nodes.
	procs = 1
)

// setUpMemory sets GOGC and GOMEMLIMIT unless the environment does.
func setUpMemory(logger klog.Logger, env Environment) {
	if env.gc == "" {
		debug.SetGCPercent(gcPercent)
	}
	if env.memLimit != "" || env.containerMemory == 0 {
		return
	}
	limit := int64(limitShare * float64(env.containerMemory))
	debug.SetMemoryLimit(limit)
	logger.V(2).Info("The heap stays within the memory limit of the container", "containerBytes", env.containerMemory, "GOMEMLIMIT", limit)
}

// setUpProcs sets GOMAXPROCS unless the environment does. follow is --automaxprocs: use the CPU limit of the container, which is the
// default of the Go runtime.
func setUpProcs(logger klog.Logger, env Environment, follow bool) {
	switch {
	case env.maxProcs == "" && follow:
		runtime.SetDefaultGOMAXPROCS()
		logger.Info("GOMAXPROCS follows the CPU limit", "GOMAXPROCS", runtime.GOMAXPROCS(0))
	case env.maxProcs == "":
		runtime.GOMAXPROCS(procs)
	case follow:
		logger.Info("GOMAXPROCS is left as the environment has it", "GOMAXPROCS", runtime.GOMAXPROCS(0))
	}
}
