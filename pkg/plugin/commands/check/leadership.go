package check

// This file says which leader election the sidecar takes part in, and who leads the driver now.

import (
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
)

// leaderElection describes the election that a sidecar takes part in.
type leaderElection struct {
	// enabled is false if the sidecar takes part in no election. leaseName is set even then,
	// because another sidecar of the driver may hold that Lease.
	enabled bool
	// leaseName is empty if the driver's name is unknown.
	leaseName string
	// ifUnavailable is what goes wrong if no replica can acquire the Lease.
	ifUnavailable consequence
}

// election returns the election that the sidecar takes part in.
func (s Settings) election() leaderElection {
	// Instances that run on every node elect no leader to provision, but they do elect one to clean
	// up after lost nodes.
	if s.runsOnEveryNode() && s.NodeCleanup {
		cleanup := leaderElection{enabled: true, ifUnavailable: noNodeCleanup}
		if s.Lease != "" {
			cleanup.leaseName = s.Lease + "-cleanup"
		}
		return cleanup
	}

	return leaderElection{
		enabled:       s.LeaderElection,
		leaseName:     s.Lease,
		ifUnavailable: consequence{impactFatal, "no replica leads"},
	}
}

// runsOnEveryNode reports whether an instance of the sidecar is active on every node at the same
// time, which is so with --node-deployment and without --leader-election.
func (s Settings) runsOnEveryNode() bool {
	return s.Node && !s.LeaderElection
}

// leadership returns who holds the leader lease in the namespace of the sidecar's Leases. Its
// Holder is empty if nobody does, or if the Lease could not be read.
func (s Settings) leadership(facts ClusterFacts) locate.Leadership {
	if s.Driver == "" {
		// Without the driver's name, only a Lease that the workload's pods hold can be known.
		return s.deployed.Leadership()
	}

	lease := facts.Lease
	readErr := facts.LeaseErr
	switch {
	case s.runsOnEveryNode():
		// Such a sidecar has no leader lease. The only Lease that it competes for is for cleanup.
		lease = nil
		readErr = nil
	case apierrors.IsNotFound(readErr):
		// LeadershipOf expects neither a Lease nor an error if the Lease doesn't exist.
		lease = nil
		readErr = nil
	case readErr != nil:
		lease = nil
	}
	return locate.LeadershipOf(s.Driver, lease, readErr, nil, facts.now)
}

// leadershipInAnyNamespace returns who leads the driver, even from another namespace than the
// sidecar's.
func (s Settings) leadershipInAnyNamespace(facts ClusterFacts) locate.Leadership {
	if facts.clusterLeaders.leader.Holder != "" {
		return facts.clusterLeaders.leader
	}
	return s.leadership(facts)
}
