package operations

import (
	"cmp"
	"fmt"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

const (
	// clockMargin is the tolerated difference between the clocks of two processes.
	clockMargin = 30 * time.Second
	// unattendedAfter is how long a record can go unwritten before it counts as unattended, which
	// means that another provisioner may have served its claim in the meantime.
	unattendedAfter = 15 * time.Minute
)

// leaseState says what this process may do with a Lease that it didn't write. The Lease can hold
// the record of an unfinished CreateVolume operation, whose request is then replayed (sent again).
type leaseState int

const (
	// leaseFree means that the Lease contains no operation and can be reused.
	leaseFree leaseState = iota
	// leaseAbandoned means that the Lease contains an operation whose process has ended.
	leaseAbandoned
	// leaseForgotten means that an administrator has ended the operation in the Lease.
	leaseForgotten
	// leaseHeld means that another process holds the Lease.
	leaseHeld
	// leaseUnrelated means that the Lease belongs to another driver or node.
	leaseUnrelated
	// leaseUnreadable is like leaseAbandoned, except that the operation can't be replayed.
	leaseUnreadable
)

// classify returns the state of the Lease. For a held or abandoned Lease it also returns the
// operation, if that can be replayed, and for an unreadable Lease it returns the error. firstSeen
// is when this process first read this version of the Lease.
func (c *Config) classify(lease *coordinationv1.Lease, now, firstSeen time.Time) (leaseState, *Operation, error) {
	if !c.names().owns(lease) {
		return leaseUnrelated, nil, nil
	}

	forgotten := lease.Annotations[wellknown.AnnForgetOperation] == "true"
	var replayable *Operation
	op, err := c.names().decode(lease)
	if err == nil && !forgotten {
		replayable = &op
	}

	switch {
	case !c.mayTakeOver(lease, now, firstSeen):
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

// isUntaken reports whether no other process has taken the Lease since this process saw the known
// version, which may be nil. Renewals and changes by users don't count.
func (c *Config) isUntaken(known, live *coordinationv1.Lease) bool {
	if known == nil {
		// This process may have created the Lease without receiving the response.
		return holderOf(live) == c.Identity
	}
	if known.UID != live.UID {
		return false
	}

	// The Lease is untaken if this process holds it, or if its holder and operation are unchanged.
	sameOperation := known.Annotations[wellknown.AnnOperation] == live.Annotations[wellknown.AnnOperation]
	return holderOf(live) == c.Identity || holderOf(live) == holderOf(known) && sameOperation
}

// withTakeover returns op with what its Lease shows about the previous holder: whether the record
// was unattended, whether the holder ran in another pod, and when the holder's CreateVolume call may
// have been cut off (ended without a response).
func (c *Config) withTakeover(op Operation, lease *coordinationv1.Lease, now time.Time) Operation {
	var writtenAt time.Time
	if lease.Spec.RenewTime != nil {
		writtenAt = lease.Spec.RenewTime.Time
	}
	if now.Sub(writtenAt) >= unattendedAfter ||
		c.ForeignLeaderSince != nil && c.ForeignLeaderSince(writtenAt) {
		// Another provisioner may have served the claim, so this operation must not delete the volume.
		op.Progress.Unattended = true
	}

	status, hasStatus := readStatus(lease, op.Claim.UID)
	samePod := c.SamePod != nil && c.SamePod(cmp.Or(holderOf(lease), status.LeftBy))
	op.Takeover = provisioning.Takeover{At: now, OtherPod: !samePod, CutOffAt: now, Versions: status.Versions}
	switch {
	case status.CutOff:
		// A call was cut off, or its result wasn't saved. The time is unknown, so assume the latest
		// possible time, which is now.
	case holderOf(lease) == "" && status.LeftBy != "":
		// The holder shut down gracefully, when none of its calls was running.
		op.Takeover.CutOffAt = time.Time{}
	case hasStatus && !status.Open && samePod:
		// The status shows no earlier call, so the holder was making its first call. That call
		// followed a write of the Lease, and the time of the write comes from this pod's clock.
		op.Takeover.CutOffAt = writtenAt
	}
	return op
}

// decode returns the operation in the Lease, or an error if it cannot be replayed.
func (n names) decode(lease *coordinationv1.Lease) (Operation, error) {
	return n.decodeWith(Reader{}, lease)
}

// decodeWith is like decode, but applies the size limit of the Reader.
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

	status, _ := readStatus(lease, op.Claim.UID)
	op.ClassDigest = status.ClassDigest
	op.Progress = status.Progress
	op.Cleanup = status.Cleanup
	return op, nil
}

// mayTakeOver reports whether the Lease has no other holder, or one that has stopped renewing it.
// If the holder is still alive after all, both processes request the same volume name. The holder's
// next write of the Lease then conflicts, and the holder gets ErrLost.
func (c *Config) mayTakeOver(lease *coordinationv1.Lease, now, firstSeen time.Time) bool {
	holder := holderOf(lease)
	if c.Exclusive || holder == "" || holder == c.Identity || (c.SamePod != nil && c.SamePod(holder)) {
		// There is no other holder to wait for. A leader (Exclusive) doesn't have to wait, because
		// the calls of its predecessor ended before the leader Lease became free.
		return true
	}
	if lease.Spec.LeaseDurationSeconds == nil || lease.Spec.RenewTime == nil {
		return true // This program didn't write the Lease, because it sets both fields.
	}

	// The Lease has expired if its renewTime is too old, with a margin for the holder's clock, or if
	// this process has seen it unchanged for its whole duration.
	duration := time.Duration(*lease.Spec.LeaseDurationSeconds) * time.Second
	return now.After(lease.Spec.RenewTime.Add(duration+clockMargin)) || now.Sub(firstSeen) > duration
}
