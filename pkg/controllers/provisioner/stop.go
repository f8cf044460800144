package provisioner

import (
	"context"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// unfinished returns a function that lists the shutdown tasks, and that loop.Finish calls
// repeatedly. There is one task for each CreateVolume operation that mustFinish selects. The next
// process resumes the others if they are recorded in a Lease. A task does nothing while a worker
// holds its volume's lock.
func (c *Controller) unfinished(work context.Context) func() []loop.Task {
	hadLastTask := map[types.UID]bool{}
	return func() (tasks []loop.Task) {
		for _, uid := range c.states.Where(c.mustFinish) {
			state := c.states.Get(uid)
			_, unsaved := state.(provisioning.Unsaved)
			if _, hadCall := c.calledAtStop.Load(uid); hadLastTask[uid] || hadCall && !unsaved {
				continue
			}

			op, _ := provisioning.OperationOf(state)
			// A recorded operation gets only one task, because the next process can retry it.
			hadLastTask[uid] = op.Recorded
			tasks = append(tasks, loop.Task{Key: string(uid), Do: func() { c.finish(work, uid) }})
		}
		return tasks
	}
}

// mustFinish reports whether the operation should finish before the process exits: either only its
// PersistentVolume remains to be saved, or it isn't recorded and another call may return its volume.
func (c *Controller) mustFinish(state provisioning.State) bool {
	if _, unsaved := state.(provisioning.Unsaved); unsaved {
		return true
	}

	op, _ := provisioning.OperationOf(state)
	pending := op.Calls.Unanswered && !op.Calls.LastFinal && op.Progress.WaitingSince.IsZero()
	// After the loss of the leader lease or of the driver, PersistentVolumes are still saved, but
	// the driver is not called.
	return pending && !op.Recorded && c.mayCall() == nil
}

// finish tries once to finish the operation of the claim, without a backoff. Calling the driver
// counts against the number of workers, but saving a PersistentVolume doesn't.
func (c *Controller) finish(work context.Context, uid types.UID) {
	_, wasUnsaved := c.states.Get(uid).(provisioning.Unsaved)
	if !wasUnsaved {
		if c.busyWorkers.Acquire(work, 1) != nil {
			return
		}
		defer c.busyWorkers.Release(1)
	}

	c.withPass(work, uid, func(types.UID) {}, func(p *pass) loop.Result {
		_, unsaved := p.state.(provisioning.Unsaved)
		switch {
		case !c.mustFinish(p.state), wasUnsaved != unsaved:
			// A worker has changed the state in the meantime. The next task continues from there.
		case unsaved:
			return c.retrySave(work, p)
		default:
			if _, hadCall := c.calledAtStop.Load(uid); !hadCall {
				defer func() { c.sourceLimiter.Release(uid, p.operation()) }()
				c.calledAtStop.Store(uid, true)
				c.sync(work, p)
				if p.awaitsTurn {
					c.calledAtStop.Delete(uid) // The call wasn't made, so a later task may make it.
				}
			}
		}
		return loop.Done()
	})
}

// reportUnfinished logs the operations that are still unfinished when the process exits. The next
// process resumes those that are recorded, and requests the same volume again for a claim that
// still needs one. For the others, the administrator is told to look for the volume.
func (c *Controller) reportUnfinished(ctx context.Context) {
	logger := klog.FromContext(ctx)
	for _, uid := range c.states.Where(provisioning.Outstanding) {
		p := c.newPass(uid) // No worker is left, so no lock is needed.
		op := p.operation()
		if op.Recorded || op.Progress.OrphanedSince.IsZero() && !claimstate.IsBoundOrDeleted(p.cached) {
			logger.Info("Left to the next process", "PVC", klog.KObj(op.Plan.Claim), "volume", op.Plan.VolumeName())
			continue
		}

		const cause = "it was not finished before shutdown, and is not recorded in a Lease"
		report := c.machine.LookFor(op.Plan, provisioning.ReportUnrecorded, cause)
		c.report(withClaim(ctx, klog.KObj(p.claim)), p, report)
	}
}
