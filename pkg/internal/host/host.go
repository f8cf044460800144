// Package host lets a test run the sidecar or a command without the operating system, whose sockets,
// locks and signals don't work in simulated time.
//
// The replacement travels in the context, so that each of several sidecars in a process has its own,
// and the public packages need no name for it. Only tests ever set it.
package host

import (
	"context"
	"net"
	"net/http"
)

// Simulation replaces the surroundings of one process. Such a process handles no signals, and leaves
// the Go runtime alone.
type Simulation struct {
	// API answers the requests to the API server.
	API http.RoundTripper
	// DialDriver connects to the driver's socket.
	DialDriver func(ctx context.Context) (net.Conn, error)
	// Holder replaces the identity that depends on the process lock.
	Holder Holder
	// Wired gets the parts of a sidecar, so that a test can see what they remember.
	Wired func(parts ...any)
}

// Holder identifies a process in Leases, as election.Holder does.
type Holder interface {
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
