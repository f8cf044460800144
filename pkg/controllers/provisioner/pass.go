package provisioner

import (
	"cmp"
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// pass holds what a worker knows while it processes a claim once. The worker holds the lock of the
// claim's volume, so nobody else changes the provisioning state during the pass. The state and the
// claim are read at the start, and the claim is read again only after a wait.
type pass struct {
	uid   types.UID
	start time.Time
	state provisioning.State
	// cachedClaim is the claim in the informer's cache, or nil if the cache doesn't have it. This
	// version tells whether the claim still needs a volume.
	cachedClaim *corev1.PersistentVolumeClaim
	// caughtUp reports that the cache has all changes from before this process became the leader.
	caughtUp bool
	// claim is the version of the claim that the request was planned for, or else the cached one.
	// It remains set after a deletion, and identifies the claim in events, metrics and the log. It
	// is nil only if there is neither a state nor a cached claim.
	claim *corev1.PersistentVolumeClaim

	// handle is the volume handle. It is empty until the driver has returned it.
	handle string
	// secret is the provisioner Secret for the next call, or nil if there is none.
	secret *corev1.Secret
	// reusesSecret means that secret came from the cache, rather than being read for this call.
	reusesSecret bool
	// next tells the workqueue when to retry the claim. The last call of step sets it.
	next loop.Result
	// awaitsPV means that the state is kept until the cache has the saved PersistentVolume, and
	// that forgetSaved has scheduled the next check.
	awaitsPV bool
	// awaitsTurn means that the calls for the claim's data source are limited, and that the claim
	// waits for its turn. The claim must then keep its place in line.
	awaitsTurn bool
}

// withPass calls process while it holds the lock of the claim's volume. If another worker holds the
// lock, withPass returns immediately, and retry is called when the lock is released. withPass
// doesn't recover from a panic in process, so the caller must do that.
func (c *Controller) withPass(
	ctx context.Context, uid types.UID, retry func(types.UID), process func(*pass) loop.Result,
) loop.Result {
	unlock, ok := c.locks.Try(func() { retry(uid) }, c.lockName(uid))
	if !ok {
		return loop.Wait()
	}
	defer unlock()

	p := c.newPass(uid)
	defer c.endPass(ctx, p)

	// If process panics, put the claim into a state from which a later pass can continue.
	hasReturned := false
	defer func() {
		if !hasReturned && p.state != nil {
			c.step(ctx, p, provisioning.Interrupted{})
		}
	}()

	next := process(p)
	hasReturned = true
	return next
}

// lockName names the lock of the claim's volume. It depends only on the UID; see Settings.LockNames.
func (c *Controller) lockName(uid types.UID) string {
	name, err := c.settings.VolumeName(uid)
	if err != nil {
		return string(uid)
	}
	return name
}

func (c *Controller) newPass(uid types.UID) *pass {
	p := &pass{uid: uid, start: time.Now(), state: c.states.Get(uid)}
	c.refreshCachedClaim(p)
	p.claim = cmp.Or(provisioning.ClaimOf(p.state), p.cachedClaim)
	if s, ok := p.state.(provisioning.Unsaved); ok {
		p.handle = s.Handle
	}
	return p
}

// refreshCachedClaim sets p.cachedClaim and p.caughtUp from the informer's cache.
func (c *Controller) refreshCachedClaim(p *pass) {
	// The order matters. If the claim were read first, the cache could catch up right afterwards,
	// and an outdated claim would count as current.
	p.caughtUp = c.cache.CaughtUp(cluster.Claims)
	p.cachedClaim = c.informers.ClaimByUID(p.uid)
}

// operation returns the claim's CreateVolume operation, or the zero value if its state has none.
func (p *pass) operation() provisioning.Operation {
	op, _ := provisioning.OperationOf(p.state)
	return op
}

// currentClaim returns the claim from the cache or, if the cache may be outdated, from the API
// server. It returns nil if the claim is gone.
func (c *Controller) currentClaim(ctx context.Context, p *pass) (*corev1.PersistentVolumeClaim, error) {
	// The operation can learn from the API server that it is orphaned before the cache shows that.
	knownAsOrphan := p.operation().Progress.IsOrphaned()
	cacheDisagrees := knownAsOrphan && !claimstate.IsBoundOrDeleted(p.cachedClaim)
	if p.caughtUp && !cacheDisagrees {
		return p.cachedClaim, nil
	}
	return c.liveClaim(ctx, p)
}

// currentPV returns the PersistentVolume from the cache or, until the cache has caught up, from the
// API server. It returns nil if there is none.
func (c *Controller) currentPV(ctx context.Context, name string) (*corev1.PersistentVolume, error) {
	if c.cache.CaughtUp(cluster.PVs) {
		return c.cache.PV(name), nil
	}
	return c.reader.PV(ctx, name)
}

func (c *Controller) liveClaim(ctx context.Context, p *pass) (*corev1.PersistentVolumeClaim, error) {
	return c.reader.Claim(ctx, p.claim.Namespace, p.claim.Name, p.uid)
}
