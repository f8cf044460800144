package provisioner

import (
	"cmp"
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// pass is one turn of a worker with a claim, under the lock of its volume. State and claim are read at its start and
// passed down. Nobody else changes the state meanwhile; the claim is read again only after a wait.
type pass struct {
	uid   types.UID
	start time.Time
	state provisioning.State
	// cached is the claim in the cache; nil for none. It tells whether the claim still needs a volume.
	cached *corev1.PersistentVolumeClaim
	// caughtUp reports that the cache has all changes from before this process became the leader.
	caughtUp bool
	// claim is the version that the request was planned for, or else cached. It outlives a deletion, and
	// identifies the claim in events, metrics and the log. It is nil only without a state and a cached claim.
	claim *corev1.PersistentVolumeClaim

	handle string         // of the volume; empty until the driver has returned it
	secret *corev1.Secret // for the next call; nil for none
	next   loop.Result    // for the claim's key, from the last step
	// awaitsPV is set if forgetSaved has kept the state, and has chosen when to look again.
	awaitsPV bool
	// awaitsTurn is set if the claim waits for its turn at its data source, and must keep its place.
	awaitsTurn bool
}

// withPass calls f while it holds the lock of the claim's volume. If another worker holds the lock, it returns at once,
// and retry is called when the lock is released. If f panics, the state of the claim is changed to one that can be
// continued; the caller recovers.
func (c *Controller) withPass(
	ctx context.Context, uid types.UID, retry func(types.UID), f func(*pass) loop.Result,
) loop.Result {
	release, ok := c.locks.Try(func() { retry(uid) }, c.lockName(uid))
	if !ok {
		return loop.Wait()
	}
	defer release()

	p := c.newPass(uid)
	defer c.endPass(ctx, p)
	finished := false
	defer func() {
		if !finished && p.state != nil {
			c.step(ctx, p, provisioning.Interrupted{})
		}
	}()

	next := f(p)
	finished = true
	return next
}

// lockName returns the lock of the claim's volume, which depends on the UID alone; see Settings.LockNames.
func (c *Controller) lockName(uid types.UID) string {
	name, err := c.settings.VolumeName(uid)
	if err != nil {
		return string(uid)
	}
	return name
}

func (c *Controller) newPass(uid types.UID) *pass {
	p := &pass{uid: uid, start: time.Now(), state: c.states.Get(uid)}
	c.readClaim(p)
	p.claim = cmp.Or(provisioning.ClaimOf(p.state), p.cached)
	if s, ok := p.state.(provisioning.Unsaved); ok {
		p.handle = s.Handle
	}
	return p
}

func (c *Controller) readClaim(p *pass) {
	p.caughtUp = c.cache.CaughtUp(cluster.Claims) // first: the cache may catch up after it was read
	p.cached = c.informers.ClaimByUID(p.uid)
}

// operation returns the operation of the state; zero for none.
func (p *pass) operation() provisioning.Operation {
	op, _ := provisioning.OperationOf(p.state)
	return op
}

// currentClaim returns the claim from the cache or, until that has caught up, from the API server; nil if it is gone.
func (c *Controller) currentClaim(ctx context.Context, p *pass) (*corev1.PersistentVolumeClaim, error) {
	if p.caughtUp {
		return p.cached, nil
	}
	return c.liveClaim(ctx, p)
}

// currentPV is currentClaim for a PersistentVolume.
func (c *Controller) currentPV(ctx context.Context, name string) (*corev1.PersistentVolume, error) {
	if c.cache.CaughtUp(cluster.PVs) {
		return c.cache.PV(name), nil
	}
	return c.reader.PV(ctx, name)
}

func (c *Controller) liveClaim(ctx context.Context, p *pass) (*corev1.PersistentVolumeClaim, error) {
	return c.reader.Claim(ctx, p.claim.Namespace, p.claim.Name, p.uid)
}
