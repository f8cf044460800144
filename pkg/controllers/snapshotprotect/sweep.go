package snapshotprotect

import (
	"context"
	"fmt"
	"slices"

	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared/protection"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// candidate is a VolumeSnapshot that has the finalizer of a restore, although no PVC is known to be
// waiting for a volume from it.
type candidate struct {
	name types.NamespacedName
	uid  types.UID
}

// key is the source.Key of the claims that are restored from the snapshot.
func (c candidate) key() string { return source.SnapshotKey(c.name.Namespace, c.name.Name) }

// sweep removes the finalizer from all snapshots that no claim needs. If a read fails, the snapshots
// that depend on that read keep their finalizer.
//
// The snapshots are listed before the claims. A claim exists before its snapshot gets the finalizer,
// so the later list can't miss a claim that needs one of the listed snapshots.
func (c *Controller) sweep(stop, work context.Context) error {
	var failures loop.Failures
	candidates, err := c.candidates(stop)
	failures.Add(err)

	// The claims of each namespace are listed once. If the list fails, the entry stays nil.
	usageByNamespace := map[string]usage{}
	for _, candidate := range candidates {
		if stop.Err() != nil {
			return context.Cause(stop)
		}
		namespace := candidate.name.Namespace
		if c.cfg.Grants != nil { // Claims in other namespaces may use the snapshot.
			namespace = metav1.NamespaceAll
		}
		if _, listed := usageByNamespace[namespace]; !listed {
			usageByNamespace[namespace] = nil
			failures.Add(loop.Guard(stop, component, func() (err error) {
				usageByNamespace[namespace], err = c.usedIn(stop, namespace)
				return err
			}))
		}

		if used := usageByNamespace[namespace]; used != nil {
			if err := loop.Guard(work, component, func() error { return c.release(work, candidate, used) }); err != nil {
				failures.Add(fmt.Errorf("snapshot %q: %w", candidate.name, err))
			}
		}
	}
	return failures.Err()
}

// candidates lists the snapshots. If that fails, it still returns the candidates that it has found.
func (c *Controller) candidates(ctx context.Context) ([]candidate, error) {
	var found []candidate
	err := eachSnapshot(ctx, c.cfg.Snapshots, func(snapshot *metav1.ObjectMeta) {
		if !slices.Contains(snapshot.Finalizers, wellknown.FinalizerSnapshotSource) {
			return
		}
		candidate := candidate{
			name: types.NamespacedName{Namespace: snapshot.Namespace, Name: snapshot.Name},
			uid:  snapshot.UID,
		}
		// After an error, the snapshot stays a candidate, so that release checks again and reports it.
		if inUse, err := c.knownInUse(ctx, candidate); err != nil || !inUse {
			found = append(found, candidate)
		}
	})
	if err != nil {
		return found, fmt.Errorf("list snapshots: %w", err)
	}
	return found, nil
}

// knownInUse reports whether a cached claim uses the snapshot. It sends no request for claims.
func (c *Controller) knownInUse(ctx context.Context, candidate candidate) (inUse bool, err error) {
	err = loop.Guard(ctx, component, func() error {
		hold, err := c.users().Hold(candidate.key(), nil)
		inUse = hold.Held()
		return err
	})
	return inUse, err
}

// users returns the rules that decide whether a snapshot is still in use.
func (c *Controller) users() protection.Users {
	return protection.Users{Claims: c.cfg.Claims.ClaimsBySource, Grants: c.cfg.Grants, IgnoreOrphans: true}
}

// usage has the keys of the data sources that claims need or may need. The value is nil if a claim
// certainly needs the source. If the check has failed, the value is the error.
type usage map[string]error

// usedIn asks the API server which sources the claims of a namespace use, because another instance
// may have added the finalizer for a claim that is not in the cache yet.
func (c *Controller) usedIn(ctx context.Context, namespace string) (usage, error) {
	used := usage{}
	for claim, err := range cluster.Items[corev1.PersistentVolumeClaim](
		ctx, c.cfg.Client.CoreV1().PersistentVolumeClaims(namespace).List,
	) {
		if err != nil {
			return nil, fmt.Errorf("list PVCs of namespace %q: %w", namespace, err)
		}
		used.add(claim, c.cfg.Grants)
	}
	return used, nil
}

// add records the source of a claim, if the claim needs it.
func (u usage) add(claim *corev1.PersistentVolumeClaim, grants source.Grants) {
	key := source.Key(claim)
	needingClaim, err := source.InUse([]*corev1.PersistentVolumeClaim{claim}, grants)
	switch _, known := u[key]; {
	case key == "", claim.DeletionTimestamp != nil:
		// The claim has no PVC or snapshot as its source, or is being deleted, and so holds none.
	case needingClaim != nil:
		u[key] = nil
	case err != nil && !known:
		u[key] = err
	}
}

// release removes the finalizer from a candidate that is not in use and belongs to the driver.
func (c *Controller) release(ctx context.Context, candidate candidate, used usage) error {
	if usageErr, inUse := used[candidate.key()]; inUse {
		return usageErr
	}
	if inUse, err := c.knownInUse(ctx, candidate); err != nil || inUse {
		return err
	}

	var contentErr error
	belongsToDriver := func(live *snapv1.VolumeSnapshot) (own bool, _ error) {
		own, contentErr = protection.OwnsContent(ctx, c.cfg.Snapshots, c.cfg.Driver, protection.ContentName(live))
		return own, contentErr
	}
	_, err := c.users().ReleaseSnapshot(ctx, c.cfg.Snapshots, candidate.name, candidate.uid, belongsToDriver)
	switch {
	case apierrors.IsConflict(err):
		return nil // The next sweep tries again.
	case apierrors.IsForbidden(err) && contentErr == nil: // It wasn't the read of the content that was forbidden.
		return fmt.Errorf("%w; grant the verb update on volumesnapshots.snapshot.storage.k8s.io", err)
	}
	return err
}
