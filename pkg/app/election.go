package app

import (
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
)

// leaderConfig describes the leader lease. A standby does not contend for it while its driver is not connected.
func (r *components) leaderConfig() process.LeaderConfig {
	e := r.options.Election
	c := r.lease(r.name)
	c.LeaseDuration, c.RenewDeadline, c.RetryPeriod = e.LeaseDuration, e.RenewDeadline, e.RetryPeriod
	c.DrainTimeout, c.Gate = r.options.Work.DrainTimeout, r.driver.Gate
	return c
}

// operationsConfig describes the Leases of operations. They are in the namespace of the leader lease, also without leader election.
func (r *components) operationsConfig() *operations.Config {
	e, namespace := r.options.Election, r.options.leaseNamespace()
	return &operations.Config{
		Leases:    r.api.clients.Operations.CoordinationV1().Leases(namespace),
		LeaseName: process.LeaseName(r.name), Driver: r.name, Node: r.options.nodeName(),
		Identity: r.holder.Identity(), SamePod: r.holder.Replaces, Exclusive: e.Enabled,
		ReadOnly: !r.options.Work.OperationLeases, Labels: e.Labels,
		ForeignLeaderSince: func(written time.Time) bool { return r.leader != nil && r.leader.ForeignHolderSince(written) },
	}
}

// lease describes a lease of this process without its durations.
func (r *components) lease(lock string) process.LeaderConfig {
	return process.LeaderConfig{
		Leases: r.api.clients.Lease.CoordinationV1(), Lock: lock, Namespace: r.options.leaseNamespace(), Labels: r.options.Election.Labels,
		Identity: r.holder.Identity(), Replaces: r.holder.Replaces,
		Events: r.events.QuietRecorder(process.EventComponent(lock, r.holder.Pod())),
	}
}
