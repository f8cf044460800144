package provisioner

import (
	"context"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// shutdownTasks returns a function that lists the tasks of a graceful shutdown, and that
// loop.Finish calls repeatedly. There is one task for each CreateVolume operation that mustFinish
// selects. The next process resumes the other operations if they are recorded in a Lease.
func (c *Controller) shutdownTasks(workCtx context.Context) func() []loop.Task {
	hadLastTask := map[types.UID]bool{}
	return func() (tasks []loop.Task) {
		for _, uid := range c.states.Where(c.mustFinish) {
			state := c.states.Get(uid)
			_, isUnsaved := state.(provisioning.Unsaved)
			// The tasks make at most one CreateVolume call for an operation. After that call, the
			// operation gets further tasks only if its PersistentVolume remains to be saved.
			if _, hadCall := c.calledAtStop.Load(uid); hadLastTask[uid] || hadCall && !isUnsaved {
				continue
			}

			op, _ := provisioning.OperationOf(state)
			// A recorded operation gets only one task, because the next process can retry it.
			hadLastTask[uid] = op.Recorded
			tasks = append(tasks, loop.Task{Key: string(uid), Do: func() { c.finish(workCtx, uid) }})
		}
		return tasks
	}
}

// mustFinish reports whether the operation should finish before the process exits. That is the case
// if only its PersistentVolume remains to be saved, or if it isn't recorded in a Lease and another
// call may return its volume.
func (c *Controller) mustFinish(state provisioning.State) bool {
	if _, isUnsaved := state.(provisioning.Unsaved); isUnsaved {
		return true
	}

	op, _ := provisioning.OperationOf(state)
	// Another call is worthwhile if some call has ended without a final answer, the last call got no
	// final error, and the claim isn't waiting for a node.
	isWorthACall := op.Calls.Unanswered && !op.Calls.LastFinal && op.Progress.WaitingSince.IsZero()
	// After the loss of the leader lease or of the driver, mayCall fails, and only PVs are still saved.
	return isWorthACall && !op.Recorded && c.mayCall() == nil
}

// finish tries once to finish the operation of the claim, without a backoff. It does nothing if a
// worker holds the lock of the claim's volume.
func (c *Controller) finish(workCtx context.Context, uid types.UID) {
	// Calling the driver counts against the number of workers, but saving a PersistentVolume doesn't.
	_, wasUnsaved := c.states.Get(uid).(provisioning.Unsaved)
	if !wasUnsaved {
		if c.busyWorkers.Acquire(workCtx, 1) != nil {
			return
		}
		defer c.busyWorkers.Release(1)
	}

	// The retry callback is empty, because loop.Finish asks for the tasks again by itself.
	c.withPass(workCtx, uid, func(types.UID) {}, func(p *pass) loop.Result {
		_, isUnsaved := p.state.(provisioning.Unsaved)
		switch {
		case !c.mustFinish(p.state), wasUnsaved != isUnsaved:
			// A worker has changed the state in the meantime. The next task continues from there.
		case isUnsaved:
			return c.retrySave(workCtx, p)
		default:
			if _, hadCall := c.calledAtStop.Load(uid); !hadCall {
				defer func() { c.sourceLimiter.Release(uid, p.operation()) }()
				c.calledAtStop.Store(uid, true)
				c.sync(workCtx, p)
				if p.awaitsTurn {
					c.calledAtStop.Delete(uid) // The call wasn't made, so a later task may make it.
				}
			}
		}
		return loop.Done()
	})
}

// reportUnfinished logs the operations that are still unfinished when the process exits. If the
// next process won't take care of a volume, the administrator is told to look for that volume.
func (c *Controller) reportUnfinished(ctx context.Context) {
	logger := klog.FromContext(ctx)
	for _, uid := range c.states.Where(provisioning.Outstanding) {
		p := c.newPass(uid) // No worker is left, so no lock is needed.
		op := p.operation()
		// The next process resumes a recorded operation. It also requests the same volume again if
		// the claim still needs a volume.
		if op.Recorded || !op.Progress.IsOrphaned() && !claimstate.IsBoundOrDeleted(p.cachedClaim) {
			logger.Info("Left to the next process", "PVC", klog.KObj(op.Plan.Claim), "volume", op.Plan.VolumeName())
			continue
		}

		const cause = "it was not finished before shutdown, and is not recorded in a Lease"
		report := c.machine.LookFor(op.Plan, provisioning.ReportUnrecorded, cause)
		c.report(withClaim(ctx, klog.KObj(p.claim)), p, report)
	}
}
