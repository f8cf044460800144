package app

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/csi-sidecars/external-provisioner/pkg/election"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/host"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// prepareElection returns the Leader, nil without leader election. The lease is read while the caches are filled, which
// saves a round trip when the control plane is slow. It is acquired only afterwards.
func (b *builder) prepareElection(ctx context.Context) (*election.Leader, error) {
	if !b.options.Election.Enabled {
		return nil, nil //nolint:nilnil // there is no election
	}
	leader, err := b.newLeader()
	if err != nil {
		return nil, err
	}
	b.informers.StartFromWatchCache()
	leader.ReadAhead(ctx)
	return leader, nil
}

// newLeader returns a Leader whose checks are served. Call it before the caches sync, or a process that may not use the
// lease is ready for a moment afterwards.
func (b *builder) newLeader() (*election.Leader, error) {
	leader, err := election.NewLeader(b.leaderConfig())
	if err != nil {
		return nil, err
	}
	if b.http != nil {
		b.http.SetElection(leader.Healthy)
	}
	b.addReady("lease", leader.Ready)
	return leader, nil
}

// runAsLeader starts the controllers: when this process holds the lease, or at once if leader is nil.
func (b *builder) runAsLeader(ctx context.Context, leader *election.Leader, all controllers) {
	if simulation := host.Simulated(ctx); simulation != nil {
		simulation.Wired(b, all)
	}

	run := func(stop, work context.Context) error {
		var reading sync.WaitGroup
		reading.Go(func() { b.informers.CatchUp(stop) })
		defer reading.Wait()
		return all.Run(stop, work)
	}
	if leader == nil {
		b.group.Go(ctx, "controllers", func(stop context.Context) error {
			work, release := loop.Drain(stop, b.options.Work.DrainTimeout)
			defer release()
			return run(stop, work)
		})
		return
	}
	b.leader.Store(leader)
	b.group.Go(ctx, "leader election", func(stop context.Context) error { return leader.Run(stop, run) })
}

// gate blocks while no new work may start: a cache was ahead of the API server, the leader lease may have expired, or
// the driver is not connected.
func (b *builder) gate(ctx context.Context) error {
	if b.informers != nil {
		if err := b.informers.Gate(ctx); err != nil {
			return err
		}
	}
	if leader := b.leader.Load(); leader != nil {
		if err := leader.Gate(ctx); err != nil {
			return err
		}
	}
	return b.driver.Gate(ctx)
}

// mayCall returns an error if a call of the driver would not be sent. One that waits for a renewal of the leader
// lease is sent.
func (b *builder) mayCall() error {
	if err := checkConnected(b.driver); err != nil {
		return err
	}
	if err := b.driver.MayCall(); errors.Is(err, election.ErrLeaseLost) {
		return err
	}
	return nil
}

// leaderConfig describes the leader lease. A standby does not contend for it while its driver is not connected.
func (b *builder) leaderConfig() election.Config {
	c := b.lease(b.settings.Driver)
	c.LeaseDuration = b.options.Election.LeaseDuration
	c.RenewDeadline = b.options.Election.RenewDeadline
	c.RetryPeriod = b.options.Election.RetryPeriod
	c.DrainTimeout = b.options.Work.DrainTimeout
	c.Gate = b.driver.Gate
	if !b.driver.Identity().Plugin.Has(csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS) {
		c.Annotations = map[string]string{wellknown.AnnNoTopology: c.Identity}
	}
	return c
}

// lease describes a lease of this process without its durations.
func (b *builder) lease(lock string) election.Config {
	return election.Config{
		Leases:    b.clients.Lease.CoordinationV1(),
		Lock:      lock,
		Namespace: b.options.LeaseNamespace(),
		Labels:    b.options.Election.Labels,
		Identity:  b.holder.Identity(),
		Replaces:  b.holder.Replaces,
		Events:    b.events.QuietRecorder(election.EventComponent(lock, b.holder.Pod())),
	}
}

// operationsConfig describes the Leases of operations, with this process as their holder.
func (b *builder) operationsConfig() *operations.Config {
	c := b.options.OperationsConfig(b.clients, b.settings.Driver)
	c.Identity = b.holder.Identity()
	c.SamePod = b.holder.Replaces
	c.ForeignLeaderSince = func(written time.Time) bool {
		leader := b.leader.Load()
		return leader != nil && leader.ForeignHolderSince(written)
	}
	return c
}
