package provisioner

import (
	"context"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// withVolumeLock calls f while it holds the lock of the claim's volume. If another worker holds the lock, it returns at once, and retry is
// called when the lock is released. If f panics, the state of the claim is changed to one that can be continued; the caller recovers.
func (c *Controller) withVolumeLock(ctx context.Context, uid types.UID, retry func(types.UID), f func() loop.Result) loop.Result {
	release, ok := c.cfg.Locks.Try(func() { retry(uid) }, c.lockName(uid))
	if !ok {
		return loop.Wait()
	}
	defer release()
	defer func() { c.forgetDeleted(ctx, uid) }()
	finished := false
	defer func() {
		if claim := provisioning.ClaimOf(c.states.get(uid)); !finished && claim != nil {
			c.step(ctx, claim, provisioning.Interrupted{})
		}
	}()
	next := f()
	finished = true
	return next
}

// lockName returns the name of the claim's volume, or the UID if no name can be made from it.
func (c *Controller) lockName(uid types.UID) string {
	name, err := c.settings.VolumeName(uid)
	if err != nil {
		return string(uid)
	}
	return name
}

// forgetEvents drops the recorded events of the claim if its PersistentVolume is saved, or if the claim is deleted or bound and has no
// outstanding volume.
func (c *Controller) forgetEvents(uid types.UID) {
	state, claim := c.states.get(uid), c.cfg.Informers.ClaimByUID(uid)
	_, saved := state.(provisioning.Saved)
	if saved || (!provisioning.Outstanding(state) && (claim == nil || claim.Spec.VolumeName != "")) {
		c.cfg.Events.Forget(uid)
	}
}

// forgetDeleted drops the state of a deleted claim without an operation: its delete event may have come while a worker was processing it.
func (c *Controller) forgetDeleted(ctx context.Context, uid types.UID) {
	state := c.states.get(uid)
	if !provisioning.Outstanding(state) && c.cfg.Informers.ClaimByUID(uid) == nil {
		c.notNeeded(ctx, state)
	}
	c.forgetEvents(uid)
}
