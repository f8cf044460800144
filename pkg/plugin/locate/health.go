package locate

import (
	"errors"
	"fmt"
	"slices"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
)

// This file defines Health, the answer to whether a driver has a working sidecar. health_driver.go
// and health_workload.go determine it.

// State says whether a driver has a sidecar that works. The values are part of the JSON output, and
// must not change.
type State string

// The values of State.
const (
	Active  State = "active"
	Unknown State = "unknown"
	Down    State = "down"
)

// The reasons for the state Down. The values are part of the JSON output, and must not change.
const (
	ReasonDriverDown   = "DriverDown"
	ReasonSidecarDown  = "SidecarDown"
	ReasonPodDown      = "PodDown"
	ReasonNoRights     = "MissingRights"
	ReasonNoLeader     = "NoLeader"
	ReasonTwoLeaders   = "TwoLeaders"
	ReasonNoReplicas   = "NoReplicas"
	ReasonNotInstalled = "NotInstalled"
)

// Health is the state of a driver's sidecar, and why that state is not Active.
type Health struct {
	State State
	// Reason classifies the state Down for programs. It is empty for the other states.
	Reason string
	// Cause explains to the user why the state is not Active.
	Cause string
	// Detail is for output that shows the State beside the Cause. If the Cause begins by repeating the
	// State, as in "the sidecar is down: ...", Detail is the rest of it. Otherwise it is empty.
	Detail string
	// Unproven qualifies the state Unknown: everything could be read, and nothing speaks against the
	// sidecar, but nothing proves that it works either.
	Unproven bool
	// Kubectl is a kubectl command that tells more, or is zero.
	Kubectl hint.Line
	// Check is the plugin's command "check" if that tells more, or is zero.
	Check hint.Line
}

// down returns the state Down with a formatted cause.
func down(reason, format string, args ...any) Health {
	return Health{State: Down, Reason: reason, Cause: fmt.Sprintf(format, args...)}
}

// unproven returns the state Unknown for a sidecar that shows no fault, with a formatted cause.
func unproven(format string, args ...any) Health {
	return Health{State: Unknown, Unproven: true, Cause: fmt.Sprintf(format, args...)}
}

// Health returns the state of the driver's sidecar as far as the Leases alone show it.
func (l Leadership) Health() Health {
	switch {
	case l.Err == nil:
		return Health{State: Active}
	case errors.Is(l.Err, ErrInactive):
		return down(ReasonNoLeader, "%v", l.Err)
	}
	return Health{State: Unknown, Cause: l.Err.Error()}
}

// healthiest returns the best of the results, of which there must be at least one. Of equally good
// results, it returns the first.
func healthiest(results []Health) Health {
	return slices.MaxFunc(results, func(a, b Health) int { return a.rank() - b.rank() })
}

// rank orders results from worst to best.
func (h Health) rank() int {
	// A workload that is scaled down says the least about its driver, so any other result wins.
	if h.Reason == ReasonNoReplicas {
		return -1
	}
	return slices.Index([]State{Down, Unknown, Active}, h.State)
}
