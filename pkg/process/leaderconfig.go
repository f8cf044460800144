package process

import (
	"context"
	"time"

	coordinationv1client "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

const (
	// reportInterval is the shortest time between equal log lines.
	reportInterval = 30 * time.Second
	// component is the label of leader election in the panic metric.
	component = "leader election"
)

// LeaderConfig configures a Leader. All fields are required unless they say otherwise.
type LeaderConfig struct {
	// Leases should be a client without rate limit and without other users, so that nothing delays a renewal. It must have no
	// timeout, which would end the watch; Leader sets one for each request.
	Leases coordinationv1client.LeasesGetter
	// Lock is the name of the driver. The name of the lease is LeaseName(Lock).
	Lock string
	// Namespace of the lease.
	Namespace string
	// Identity is the unique identity of this process; see Holder.
	Identity string
	// Replaces reports whether the process with that identity is dead, so that this one may acquire its lease before it
	// expires; see Holder. Nil means never.
	Replaces func(identity string) bool
	// LeaseDuration, RenewDeadline and RetryPeriod are as in client-go: LeaseDuration > RenewDeadline > RetryPeriod > 0.
	LeaseDuration, RenewDeadline, RetryPeriod time.Duration
	// DrainTimeout is how long calls in flight may continue after the context of Run has ended. 0 means not at all.
	DrainTimeout time.Duration
	// Labels are added to the lease with each write. Optional.
	Labels map[string]string
	// Gate is called before each attempt to acquire the lease. It blocks while this process must not become the leader, and
	// returns an error only after its context has ended. Optional.
	Gate func(context.Context) error
	// Spread is for a lease with hundreds of contenders. Each waits for a random time up to Spread before it tries to acquire
	// a free lease, and does not try if another one has acquired it meanwhile. 0 means no wait, for the fastest failover.
	Spread time.Duration
	// Events records when this process becomes the leader and when it stops leading. Optional.
	Events resourcelock.EventRecorder
}
