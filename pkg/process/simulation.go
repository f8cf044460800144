package process

import (
	"context"
	"net"
	"net/http"
)

// This file lets a test run the sidecar or a command without the operating system, whose sockets,
// locks and signals don't work in simulated time.
//
// A Simulation is passed in the context, so that each of several sidecars in one test has its own,
// and package app needs no parameter for it. Only tests set it.

// Simulation replaces the connections and the identity of one process. A simulated process handles
// no signals, and does not change the settings of the Go runtime.
type Simulation struct {
	// API answers the requests to the API server.
	API http.RoundTripper
	// DialDriver connects to the driver's socket.
	DialDriver func(ctx context.Context) (net.Conn, error)
	// SimulatedHolder replaces the process's identity in Leases, which normally depends on a lock of the OS.
	Holder SimulatedHolder
	// Wired receives the assembled components of a sidecar, so that a test can inspect their state.
	Wired func(parts ...any)
}

// SimulatedHolder identifies a process in Leases, as election.Holder does.
type SimulatedHolder interface {
	Identity() string
	Pod() string
	Replaces(identity string) bool
}

type key struct{}

// WithSimulation returns the context for a simulated process.
func WithSimulation(ctx context.Context, s *Simulation) context.Context {
	return context.WithValue(ctx, key{}, s)
}

// Simulated returns the simulation of ctx, or nil for a real process.
func Simulated(ctx context.Context) *Simulation {
	s, _ := ctx.Value(key{}).(*Simulation)
	return s
}
