package lookup

import (
	"context"
	"fmt"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

// maxConcurrentReads is how many claims Current reads from the API server at the same time. A new
// leader makes these reads until its informer caches have caught up, and the first PersistentVolume
// that it creates lets them catch up. If all workers read at once, they would fill the queue of a
// slow API server, and that very write would wait behind them.
const maxConcurrentReads = 12

// readLimit is a semaphore that admits maxConcurrentReads callers at a time, in the order of their
// arrival. The zero value is ready for use.
type readLimit struct {
	once   sync.Once
	tokens chan struct{}
}

func (l *readLimit) acquire(ctx context.Context) (release func(), _ error) {
	l.once.Do(func() { l.tokens = make(chan struct{}, maxConcurrentReads) })
	select {
	case l.tokens <- struct{}{}:
		return func() { <-l.tokens }, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// Current takes a cached claim, and returns the current versions of that claim and of the
// PersistentVolume that has the name of its volume. A result is nil if the object does not exist,
// and both are nil if the claim is gone. Current reads from the API server until the caches have
// caught up with the writes of the previous process.
func (r *Reader) Current(
	ctx context.Context, claim *corev1.PersistentVolumeClaim,
) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume, error) {
	// With a sidecar on each node, the cache is enough for a claim that selects another node or no
	// node. The claim is read again before this node takes it.
	if r.Node != "" && claim.Annotations[wellknown.AnnSelectedNode] != r.Node {
		return claim, r.ExistingPV(claim), nil
	}
	if r.Cache.CaughtUp(cluster.Claims) {
		pv, err := r.currentPV(ctx, claim)
		return claim, pv, err
	}

	release, err := r.currentReads.acquire(ctx)
	if err != nil {
		return nil, nil, fmt.Errorf("read PVC %s/%s: %w", claim.Namespace, claim.Name, err)
	}
	defer release()

	// The volume's name is the same for every version of the claim, so both reads run concurrently.
	var pv *corev1.PersistentVolume
	var pvErr error
	var pvRead sync.WaitGroup
	pvRead.Go(func() {
		pvErr = loop.Guard(ctx, "lookup", func() (err error) {
			pv, err = r.currentPV(ctx, claim)
			return err
		})
	})
	live, claimErr := r.Claim(ctx, claim.Namespace, claim.Name, claim.UID)
	pvRead.Wait()
	if claimErr != nil || live == nil {
		return nil, nil, claimErr
	}
	return live, pv, pvErr
}

// currentPV returns the PersistentVolume that has the name of the claim's volume, or nil. It reads
// from the API server until the cache has caught up.
func (r *Reader) currentPV(ctx context.Context, claim *corev1.PersistentVolumeClaim) (*corev1.PersistentVolume, error) {
	if r.Cache.CaughtUp(cluster.PVs) {
		return r.ExistingPV(claim), nil
	}
	name, err := r.Settings.ClaimVolumeName(claim)
	if err != nil {
		return nil, nil //nolint:nilerr,nilnil // No PV can have an invalid name, and MakePlan reports the error.
	}
	pv, err := r.PV(ctx, name)
	return r.preferOwnPV(pv, claim.UID), err
}
