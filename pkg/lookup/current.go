package lookup

import (
	"context"
	"fmt"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// maxCurrentReads is the number of claims that Current reads at a time. If all workers of a new leader read at once, they
// fill the queue of a slow API server. The first PersistentVolume then waits behind them, although it is what lets the
// caches catch up and so ends these reads.
const maxCurrentReads = 12

// readLimit admits maxCurrentReads callers at a time, in the order of their arrival. The zero value is ready for use.
type readLimit struct {
	once    sync.Once
	running chan struct{}
}

func (l *readLimit) acquire(ctx context.Context) (release func(), _ error) {
	l.once.Do(func() { l.running = make(chan struct{}, maxCurrentReads) })
	select {
	case l.running <- struct{}{}:
		return func() { <-l.running }, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// Current returns the current versions of the claim and of the PersistentVolume with the name of its volume; nil if they do not exist. It reads
// them from the API server unless the caches have caught up. claim is from the cache. In node deployment, claims of other nodes and those without
// a selected node are returned from the cache, because such a claim is read again before the node becomes its owner.
func (r *Reader) Current(ctx context.Context, claim *corev1.PersistentVolumeClaim) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume, error) {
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
	// The name of the volume does not depend on the version of the claim, so both are read at the same time.
	var pv *corev1.PersistentVolume
	var pvErr error
	var reading sync.WaitGroup
	reading.Go(func() {
		pvErr = loop.Guard(ctx, "lookup", func() (err error) {
			pv, err = r.currentPV(ctx, claim)
			return err
		})
	})
	live, claimErr := r.Claim(ctx, claim.Namespace, claim.Name, claim.UID)
	reading.Wait()
	if claimErr != nil || live == nil {
		return nil, nil, claimErr
	}
	return live, pv, pvErr
}

// currentPV returns the PersistentVolume of Current.
func (r *Reader) currentPV(ctx context.Context, claim *corev1.PersistentVolumeClaim) (*corev1.PersistentVolume, error) {
	if r.Cache.CaughtUp(cluster.PVs) {
		return r.ExistingPV(claim), nil
	}
	name, err := r.Settings.ClaimVolumeName(claim)
	if err != nil {
		return nil, nil //nolint:nilerr,nilnil // no PersistentVolume can have the name; MakePlan returns the error
	}
	pv, err := r.PV(ctx, name)
	return r.orEarlier(pv, claim.UID), err
}
