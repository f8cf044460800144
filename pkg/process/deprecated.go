package process

import "github.com/csi-sidecars/external-provisioner/pkg/election"

// ErrLeaseLost means that the leader lease is lost.
//
// Deprecated: Use [election.ErrLeaseLost].
var ErrLeaseLost = election.ErrLeaseLost

// LeaderConfig configures a Leader.
//
// Deprecated: Use [election.Config].
type LeaderConfig election.Config

// Leader acquires a lease and works while it holds it.
//
// Deprecated: Use [election.Leader].
type Leader struct{ *election.Leader }

// NewLeader returns a Leader, or an error if cfg is invalid.
//
// Deprecated: Use [election.NewLeader].
func NewLeader(cfg LeaderConfig) (*Leader, error) {
	leader, err := election.NewLeader(election.Config(cfg))
	if err != nil {
		return nil, err
	}
	return &Leader{leader}, nil
}

// Holder identifies a process in leases.
//
// Deprecated: Use [election.Holder].
type Holder struct{ election.Holder }

// NewHolder returns the Holder of this process, which is valid even if there is an error.
//
// Deprecated: Use [election.NewHolder].
func NewHolder(driver, pod, podUID string) (Holder, error) {
	holder, err := election.NewHolder(driver, pod, podUID)
	return Holder{holder}, err
}

// LeaseName returns the name of the lease for a lock.
//
// Deprecated: Use [election.LeaseName].
func LeaseName(lock string) string { return election.LeaseName(lock) }

// EventComponent returns the source component of leader election events.
//
// Deprecated: Use [election.EventComponent].
func EventComponent(lock, pod string) string { return election.EventComponent(lock, pod) }

// PodName returns the name of the pod for NewHolder.
//
// Deprecated: Use [election.PodName].
func PodName(podName, tokenPod, hostname string) string {
	return election.PodName(podName, tokenPod, hostname)
}
