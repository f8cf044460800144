package app

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

// prepareElection sets up leader election, or returns nil if it is disabled. It starts to read the
// leader Lease while the informers sync, which saves a round trip when the control plane is slow. The
// Lease is acquired only later, by runAsLeader.
func (b *builder) prepareElection(ctx context.Context) (*election.Leader, error) {
	if !b.options.Election.Enabled {
		return nil, nil //nolint:nilnil // There is no election.
	}
	leader, err := b.newLeader()
	if err != nil {
		return nil, err
	}

	// Stale first lists are acceptable, because a new leader's caches catch up (see runAsLeader).
	b.informers.StartFromWatchCache()
	leader.ReadAhead(ctx)
	return leader, nil
}

// newLeader creates the leader elector and registers its health and readiness checks. Call it before
// the caches sync, or a process without access to the Lease would briefly report that it is ready.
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

// runAsLeader starts the controllers once this process holds the Lease, or at once if leader is nil.
func (b *builder) runAsLeader(ctx context.Context, leader *election.Leader, all controllers) {
	if simulation := process.Simulated(ctx); simulation != nil {
		simulation.Wired(b, all) // Tests that simulate a process inspect its parts.
	}

	// The caches may still lack the last writes of an earlier process. While the controllers start,
	// CatchUp asks the API server which resource versions the caches must reach to include them.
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

// gate blocks while the controllers must not start new work, which is the case in three situations:
//   - A cache has turned out to be ahead of the API server, and hasn't listed its objects again yet.
//   - The leader Lease wasn't renewed in time, and may have expired.
//   - The driver is disconnected.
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

// mayCall returns an error if a CSI call would not be sent, because the driver is disconnected or the
// leader Lease is lost. If the renewal of the Lease is only late, mayCall returns nil, because the call
// will wait for that renewal.
func (b *builder) mayCall() error {
	if err := checkConnected(b.driver); err != nil {
		return err
	}
	if err := b.driver.MayCall(); errors.Is(err, election.ErrLeaseLost) {
		return err
	}
	return nil
}

// leaderConfig returns the configuration of the leader Lease. A standby does not compete for the
// Lease while its driver is disconnected.
func (b *builder) leaderConfig() election.Config {
	c := b.lease(b.settings.Driver)
	c.LeaseDuration = b.options.Election.LeaseDuration
	c.RenewDeadline = b.options.Election.RenewDeadline
	c.RetryPeriod = b.options.Election.RetryPeriod
	c.DrainTimeout = b.options.Work.DrainTimeout
	c.Gate = b.driver.Gate
	if !b.driver.Identity().Plugin.Has(csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS) {
		// The annotation tells the check command that the driver has no topology.
		c.Annotations = map[string]string{wellknown.AnnNoTopology: c.Identity}
	}
	return c
}

// lease returns the settings that the leader election and the election for the node cleanup have
// in common. The Lease is named after lock. The caller must add the durations.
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

// operationsConfig returns the configuration of the Leases in which this process records unfinished
// CreateVolume operations, so that another process can finish them after a crash.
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
