package locate

import (
	"errors"
	"fmt"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// This file finds out which process works for a driver, and in which pod. Two kinds of Leases show
// that: the Lease of the leader election, and the records, in which the sidecar stores its unfinished
// CreateVolume operations.

var (
	// ErrInactive means that the leader Lease shows that no sidecar works.
	ErrInactive = errors.New("no sidecar is active")

	// errNoLeases means that the driver has neither a leader Lease nor a live record.
	errNoLeases = errors.New("no Lease shows a sidecar")
	// errJustExpired means that the leader Lease has expired, but by no more than clockMargin.
	errJustExpired = errors.New("the sidecar has just stopped, or the clocks differ")
)

// liveRecordAge is how long the renewal of a record shows that its holder is running. The Lease's own
// duration does not: a sidecar with many operations declares longer durations, so its records stay
// held for minutes after it has died.
const liveRecordAge = 90 * time.Second

// Leadership says which process works for a driver that is not deployed per node.
type Leadership struct {
	// Holder is the holderIdentity of the Lease that shows an active sidecar. It is empty if Err is set.
	Holder string
	// Namespace is the namespace of that Lease.
	Namespace string
	// Err is set if no Lease shows an active sidecar. Unless it wraps ErrInactive, a sidecar may be
	// running all the same.
	Err error

	// asOf is when the leader Lease was requested, by the API server's clock.
	asOf time.Time
	// lease is the driver's leader Lease, even if it has expired. It is nil if none was found.
	lease *coordinationv1.Lease
	// holderLease is the leader Lease or the record that Holder holds. It is nil if Err is set.
	holderLease *coordinationv1.Lease
	// isStranger means that holderLease proves nothing, as Inventory.IsStranger decides.
	isStranger bool
	// hasCompetition means that no pod proves anything, as Inventory.hasUnreviewedCompetition decides.
	hasCompetition bool
	// isContested means that leader Leases are held in several namespaces.
	isContested bool
	// hasOurProcess means that this program holds any leader Lease, even if another one counts, or runs
	// in a sidecar that is unaccounted for.
	hasOurProcess bool
}

// UnknownDriver is the Leadership for a sidecar whose driver is unknown.
var UnknownDriver = Leadership{Err: errors.New("no Lease or argument identifies its driver")}

// LeadershipOf returns the holder of the driver's leader Lease, or else the holder of a live record.
// If lease is nil, readErr is the error of reading it, or nil if the Lease does not exist. asOf is
// when it was requested.
func LeadershipOf(
	driver string, lease *coordinationv1.Lease, readErr error, records []operations.Record, asOf time.Time,
) Leadership {
	var err error
	switch {
	case lease != nil:
		err = checkHeld(lease, asOf)
	case readErr != nil:
		err = fmt.Errorf("look for the leader lease of driver %s: %w", driver, readErr)
	default:
		err = fmt.Errorf("%w of driver %s: either none is running, or it does not use leader election",
			errNoLeases, driver)
	}
	if err == nil {
		return Leadership{Holder: holderOf(lease), Namespace: lease.Namespace, asOf: asOf, lease: lease, holderLease: lease}
	}

	// A sidecar without leader election still renews the records of its operations.
	for _, record := range records {
		isLive := record.Held() && record.AsOf.Sub(Renewed(record.Lease)) <= liveRecordAge
		servesWholeCluster := record.Operation != nil && record.Operation.Node == ""
		if isLive && servesWholeCluster && !isLeftByFormerLeader(record.Lease, lease) {
			return Leadership{
				Holder:      holderOf(record.Lease),
				Namespace:   record.Lease.Namespace,
				asOf:        asOf,
				lease:       lease,
				holderLease: record.Lease,
			}
		}
	}
	return Leadership{Err: err, asOf: asOf, lease: lease}
}

// isLeftByFormerLeader reports whether a record belongs to a leader that has died or has released
// the leader Lease, which may be nil. Such a record still looks live, because it expires later.
func isLeftByFormerLeader(record, leaderLease *coordinationv1.Lease) bool {
	if leaderLease == nil {
		return false
	}
	return holderOf(record) == holderOf(leaderLease) || Renewed(record).Before(Renewed(leaderLease))
}

// Leadership returns which process works for a driver that has these records. Call Assign first.
func (inv *Inventory) Leadership(driver string, records []operations.Record) Leadership {
	leaders := LeaderLeases{leases: inv.leaderLeases(driver), err: inv.LeasesErr, asOf: inv.LeasesAsOf}
	return inv.leadershipAmong(driver, leaders, records)
}

// leadershipAmong is like Leadership for leader Leases that were read separately.
func (inv *Inventory) leadershipAmong(driver string, leaders LeaderLeases, records []operations.Record) Leadership {
	current := currentLeases(slices.DeleteFunc(slices.Clone(leaders.leases), inv.Ignores), leaders.asOf)
	held := leasesHeldAt(current, leaders.asOf)

	l := LeadershipOf(driver, inv.primaryLease(driver, current), leaders.err, records, leaders.asOf)
	l.isStranger = l.holderLease != nil && inv.IsStranger(driver, l.holderLease)
	l.hasCompetition = inv.hasUnreviewedCompetition(driver)
	l.isContested = len(held) > 1
	hasOurLeader := slices.ContainsFunc(held, func(lease *coordinationv1.Lease) bool {
		return election.IsOwnProgram(holderOf(lease))
	})
	l.hasOurProcess = hasOurLeader || podsProveOurs(lists.Filter(inv.Sidecars, (*Deployed).isUnaccountedFor))
	return l
}

// LeaderLease returns the driver's leader Lease, even if it has expired, or nil if it has none.
func (l Leadership) LeaderLease() *coordinationv1.Lease {
	return l.lease
}

// Leadership is for a sidecar whose Driver is unknown, and returns what its Lease shows. It returns
// UnknownDriver if the sidecar is nil or has no Lease.
func (d *Deployed) Leadership() Leadership {
	if d == nil || d.Lease == nil {
		return UnknownDriver
	}
	return LeadershipOf("", d.Lease, nil, nil, d.leaseAsOf)
}

// Elected reports whether the holder has the leader Lease, and not just a record.
func (l Leadership) Elected() bool {
	return l.Holder != "" && l.lease != nil && l.Holder == holderOf(l.lease)
}

// Pod returns the name of the holder's pod, or "" if the holderIdentity contains none.
func (l Leadership) Pod() string {
	return workload.PodOf(l.Holder)
}

// PodAmong is like Pod, but allows for hostNetwork, with which the holderIdentity may have the name
// of the node instead. The pods of these sidecars then decide. It returns "" if the pod is uncertain.
func (l Leadership) PodAmong(sidecars ...*Deployed) string {
	var matching []*corev1.Pod
	for _, sidecar := range sidecars {
		matching = append(matching, sidecar.Leaders(l)...)
	}
	mayNameNode := slices.ContainsFunc(matching, func(pod *corev1.Pod) bool { return pod.Spec.HostNetwork })
	if l.Pod() == "" || !mayNameNode {
		return l.Pod()
	}

	// An evicted pod may remain on the same node as its successor.
	if len(matching) > 1 {
		matching = slices.DeleteFunc(matching, workload.HasEnded)
	}
	if len(matching) != 1 {
		return ""
	}
	return matching[0].Name
}

// Leaders returns the sidecar's pods that match the holder of the Lease, which is normally one pod or
// none. If the holderIdentity names no pod, it returns all pods that may hold the Lease.
func (d *Deployed) Leaders(leadership Leadership) []*corev1.Pod {
	holderNamesNoPod := leadership.Holder != "" && leadership.Pod() == ""
	anyPodMayHold := holderNamesNoPod && leadership.Namespace == d.LeaseNamespace()

	cannotHold := func(pod *corev1.Pod) bool {
		if anyPodMayHold {
			return d.Fault(pod).Kind == workload.PodDown
		}
		return !workload.Holds(pod, leadership.Holder)
	}
	return slices.DeleteFunc(slices.Clone(d.Pods), cannotHold)
}
