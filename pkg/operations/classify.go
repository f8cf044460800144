package operations

import (
	"cmp"
	"fmt"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

const (
	// clockMargin is the tolerated difference between the clocks of two processes.
	clockMargin = 30 * time.Second
	// unattendedAfter is the time without a write after which another provisioner may have served the claim of a record.
	unattendedAfter = 15 * time.Minute
)

// leaseState is the state of a Lease that this process did not write.
type leaseState int

const (
	leaseFree       leaseState = iota // no holder, no operation
	leaseAbandoned                    // the process that held its operation has ended
	leaseForgotten                    // an administrator ended its operation
	leaseHeld                         // another process holds it
	leaseForeign                      // it belongs to another driver or node
	leaseUnreadable                   // the process that held its operation has ended, and the operation cannot be replayed
)

// classify returns the state of the Lease and, if it is held or abandoned, the operation that can be replayed. since is
// when this process first read this version of the Lease. The error is set for leaseUnreadable.
func (c *Config) classify(lease *coordinationv1.Lease, now, since time.Time) (leaseState, *Operation, error) {
	if !c.names().owns(lease) {
		return leaseForeign, nil, nil
	}
	forgotten := lease.Annotations[wellknown.AnnForgetOperation] == "true"
	var replayable *Operation
	op, err := c.names().decode(lease)
	if err == nil && !forgotten {
		replayable = &op
	}
	switch {
	case !c.mayTakeOver(lease, now, since):
		return leaseHeld, replayable, nil
	case lease.Annotations[wellknown.AnnOperation] == "":
		return leaseFree, nil, nil
	case forgotten:
		return leaseForgotten, nil, nil
	case err != nil:
		return leaseUnreadable, nil, err
	}
	return leaseAbandoned, replayable, nil
}

// isUntaken reports whether no other process has written the Lease since the known version, which may be nil. Renewals and
// changes by users do not count.
func (c *Config) isUntaken(known, live *coordinationv1.Lease) bool {
	if known == nil { // the answer to a create may have been lost
		return holderOf(live) == c.Identity
	}
	if known.UID != live.UID {
		return false
	}
	sameOperation := known.Annotations[wellknown.AnnOperation] == live.Annotations[wellknown.AnnOperation]
	return holderOf(live) == c.Identity || holderOf(live) == holderOf(known) && sameOperation
}

// takeOver returns the operation in the Lease with what the Lease tells about its last holder.
func (c *Config) takeOver(op Operation, lease *coordinationv1.Lease, now time.Time) Operation {
	var written time.Time
	if lease.Spec.RenewTime != nil {
		written = lease.Spec.RenewTime.Time
	}
	if now.Sub(written) >= unattendedAfter || c.ForeignLeaderSince != nil && c.ForeignLeaderSince(written) {
		op.Progress.Unattended = true
	}
	last, hasStatus := readStatus(lease, op.Claim.UID)
	samePod := c.SamePod != nil && c.SamePod(cmp.Or(holderOf(lease), last.LeftBy))
	op.Takeover = provisioning.Takeover{At: now, OtherPod: !samePod, CutOffAt: now}
	switch {
	case last.CutOff:
	case holderOf(lease) == "" && last.LeftBy != "":
		op.Takeover.CutOffAt = time.Time{}
	case hasStatus && !last.Open && samePod: // the only call followed a write, whose time is by our own clock
		op.Takeover.CutOffAt = written
	}
	return op
}

// decode returns the operation in the Lease, or an error if it cannot be replayed.
func (n names) decode(lease *coordinationv1.Lease) (Operation, error) {
	return n.decodeWith(Reader{}, lease)
}

// decodeWith is like decode, with the limit of a Reader.
func (n names) decodeWith(reader Reader, lease *coordinationv1.Lease) (Operation, error) {
	op, err := reader.operationIn(lease)
	switch {
	case err != nil:
		return Operation{}, err
	case op.Driver != n.driver:
		return Operation{}, fmt.Errorf("the operation belongs to driver %q, not to %q", op.Driver, n.driver)
	case op.Node != n.node:
		return Operation{}, fmt.Errorf("the operation belongs to node %q, not to %q", op.Node, n.node)
	}
	last, _ := readStatus(lease, op.Claim.UID)
	op.ClassDigest = last.ClassDigest
	op.Progress = last.Progress
	return op, nil
}

// mayTakeOver reports whether no other process holds the Lease, or its holder has stopped renewing it.
//
// A leader need not wait: the calls of its predecessor have ended before the leader lease was free. Others wait for the
// expiry: by the time in the Lease, with a margin for the holder's clock, or by a version that has stayed unchanged for
// the duration. If the holder lives after all, both ask for the same volume name, and its next write of the Lease
// conflicts and tells it ErrLost.
func (c *Config) mayTakeOver(lease *coordinationv1.Lease, now, since time.Time) bool {
	holder := holderOf(lease)
	if c.Exclusive || holder == "" || holder == c.Identity || (c.SamePod != nil && c.SamePod(holder)) {
		return true
	}
	if lease.Spec.LeaseDurationSeconds == nil || lease.Spec.RenewTime == nil {
		return true // not written by this program
	}
	duration := time.Duration(*lease.Spec.LeaseDurationSeconds) * time.Second
	return now.After(lease.Spec.RenewTime.Add(duration+clockMargin)) || now.Sub(since) > duration
}
