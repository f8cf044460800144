package provisioner

import (
	"context"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// unfinished returns the function that lists the tasks of a stop: one for each claim for which mustFinish returns true.
// The next process resumes the other operations. A task does nothing while a worker holds the lock of the volume.
func (c *Controller) unfinished(work context.Context) func() []loop.Task {
	tried := map[types.UID]bool{}
	return func() (tasks []loop.Task) {
		for _, uid := range c.states.Where(c.mustFinish) {
			state := c.states.Get(uid)
			_, unsaved := state.(provisioning.Unsaved)
			if _, hadCall := c.calledAtStop.Load(uid); tried[uid] || hadCall && !unsaved {
				continue
			}
			op, _ := provisioning.OperationOf(state)
			tried[uid] = op.Recorded // the next process can try again as well
			tasks = append(tasks, loop.Task{Key: string(uid), Do: func() { c.finish(work, uid) }})
		}
		return tasks
	}
}

// mustFinish reports whether the operation should finish before the process ends: only its PersistentVolume has to be
// saved, or it is not recorded and another call may get its volume.
func (c *Controller) mustFinish(state provisioning.State) bool {
	if _, unsaved := state.(provisioning.Unsaved); unsaved {
		return true
	}
	op, _ := provisioning.OperationOf(state)
	pending := op.Calls.Unanswered && !op.Calls.LastFinal && op.Progress.WaitingSince.IsZero()
	// After the loss of the leader lease or of the driver, PersistentVolumes are saved, but the driver is not called.
	return pending && !op.Recorded && c.mayCall() == nil
}

// finish tries once to finish the operation of the claim, without back-off. Only a call counts as a worker.
func (c *Controller) finish(work context.Context, uid types.UID) {
	_, saves := c.states.Get(uid).(provisioning.Unsaved)
	if !saves {
		if c.busyWorkers.Acquire(work, 1) != nil {
			return
		}
		defer c.busyWorkers.Release(1)
	}
	c.withPass(work, uid, func(types.UID) {}, func(p *pass) loop.Result {
		_, unsaved := p.state.(provisioning.Unsaved)
		switch {
		case !c.mustFinish(p.state), saves != unsaved: // a worker has changed the state; the next task continues
		case unsaved:
			return c.retrySave(work, p)
		default:
			if _, hadCall := c.calledAtStop.Load(uid); !hadCall {
				defer func() { c.sourceLimiter.Release(uid, p.operation()) }()
				c.calledAtStop.Store(uid, true)
				c.sync(work, p)
				if p.awaitsTurn {
					c.calledAtStop.Delete(uid)
				}
			}
		}
		return loop.Done()
	})
}

// reportUnfinished logs the outstanding operations when the process ends. The next process resumes those that are
// recorded, and requests the same volume for a living claim. The volumes of the others are reported.
func (c *Controller) reportUnfinished(ctx context.Context) {
	logger := klog.FromContext(ctx)
	for _, uid := range c.states.Where(provisioning.Outstanding) {
		p := c.newPass(uid) // no worker is left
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
