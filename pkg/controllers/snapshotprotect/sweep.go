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

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/protection"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// candidate is a snapshot with the finalizer that is not known to be in use.
type candidate struct {
	name    types.NamespacedName
	uid     types.UID
	deleted *metav1.Time
}

// key is the source.Key of the claims that are restored from the snapshot.
func (c candidate) key() string { return source.SnapshotKey(c.name.Namespace, c.name.Name) }

// sweep removes the finalizer from all snapshots that no claim needs. It lists the snapshots before the claims: a claim exists before its
// snapshot gets the finalizer, so it is always in the later list. A snapshot is skipped if something about it cannot be read.
func (c *Controller) sweep(stop, work context.Context) error {
	var failures loop.Failures
	candidates, err := c.candidates(stop)
	failures.Add(err)
	usages := map[string]usage{} // by namespace of the claims; nil if they cannot be read
	for _, candidate := range candidates {
		if stop.Err() != nil {
			return context.Cause(stop)
		}
		namespace := candidate.name.Namespace
		if c.cfg.Grants != nil { // claims of other namespaces may use the snapshot
			namespace = metav1.NamespaceAll
		}
		if _, listed := usages[namespace]; !listed {
			usages[namespace] = nil
			failures.Add(loop.Guard(stop, component, func() (err error) {
				usages[namespace], err = c.usedIn(stop, namespace)
				return err
			}))
		}
		if used := usages[namespace]; used != nil {
			if err := loop.Guard(work, component, func() error { return c.release(work, candidate, used) }); err != nil {
				failures.Add(fmt.Errorf("snapshot %q: %w", candidate.name, err))
			}
		}
	}
	return failures.Err()
}

// candidates lists the snapshots with the finalizer that are not known to be in use. With an error it returns those found before it.
func (c *Controller) candidates(ctx context.Context) ([]candidate, error) {
	var found []candidate
	err := eachSnapshot(ctx, c.cfg.Snapshots, func(snapshot *metav1.ObjectMeta) {
		if !slices.Contains(snapshot.Finalizers, wellknown.FinalizerSnapshotSource) {
			return
		}
		candidate := candidate{
			name: types.NamespacedName{Namespace: snapshot.Namespace, Name: snapshot.Name},
			uid:  snapshot.UID, deleted: snapshot.DeletionTimestamp,
		}
		if inUse, err := c.knownInUse(ctx, candidate); err != nil || !inUse { // release reports the error
			found = append(found, candidate)
		}
	})
	if err != nil {
		return found, fmt.Errorf("list snapshots: %w", err)
	}
	return found, nil
}

// knownInUse reports whether an operation of this process or a claim in the cache uses the source. It sends no request for claims.
func (c *Controller) knownInUse(ctx context.Context, candidate candidate) (inUse bool, err error) {
	err = loop.Guard(ctx, component, func() error {
		hold, err := c.users().Hold(candidate.key(), candidate.deleted)
		inUse = hold.Held()
		return err
	})
	return inUse, err
}

func (c *Controller) users() protection.Users {
	users := protection.Users{Claims: c.cfg.Claims.ClaimsBySource, Grants: c.cfg.Grants, OrphanLimit: c.cfg.OrphanLimit}
	users.IgnoreOrphans = c.cfg.Outstanding == nil && c.cfg.OrphanLimit == 0
	if c.cfg.Outstanding != nil {
		users.Operations = c.cfg.Outstanding.ForSource
	}
	return users
}

// usage has the keys of the sources that claims need. The value is an error if that cannot be determined, else nil.
type usage map[string]error

// usedIn reads from the API server which sources the claims of a namespace use: another instance may have added the finalizer for a claim
// that is not in the cache yet.
func (c *Controller) usedIn(ctx context.Context, namespace string) (usage, error) {
	used := usage{}
	for claim, err := range cluster.Items[corev1.PersistentVolumeClaim](ctx, c.cfg.Client.CoreV1().PersistentVolumeClaims(namespace).List) {
		if err != nil {
			return nil, fmt.Errorf("list PVCs of namespace %q: %w", namespace, err)
		}
		used.add(claim, c.cfg.Grants)
	}
	return used, nil
}

// add adds the source of a claim. One that is being deleted holds it only for a time, which knownInUse decides.
func (u usage) add(claim *corev1.PersistentVolumeClaim, grants source.Grants) {
	key := source.Key(claim)
	by, err := source.InUse([]*corev1.PersistentVolumeClaim{claim}, grants)
	switch _, known := u[key]; {
	case key == "", claim.DeletionTimestamp != nil:
	case by != nil:
		u[key] = nil
	case err != nil && !known:
		u[key] = err
	}
}

// release removes the finalizer from a candidate that is not in use and belongs to the driver. After a conflict the next sweep tries again.
func (c *Controller) release(ctx context.Context, candidate candidate, used usage) error {
	if unknown, inUse := used[candidate.key()]; inUse {
		return unknown
	}
	if inUse, err := c.knownInUse(ctx, candidate); err != nil || inUse {
		return err
	}
	var contentErr error
	isOwn := func(live *snapv1.VolumeSnapshot) (own bool, _ error) {
		own, contentErr = protection.OwnsContent(ctx, c.cfg.Snapshots, c.cfg.Driver, protection.ContentName(live))
		return own, contentErr
	}
	_, err := c.users().ReleaseSnapshot(ctx, c.cfg.Snapshots, candidate.name, candidate.uid, isOwn)
	switch {
	case apierrors.IsConflict(err):
		return nil
	case apierrors.IsForbidden(err) && contentErr == nil:
		return fmt.Errorf("%w; grant the verb update on volumesnapshots.snapshot.storage.k8s.io", err)
	}
	return err
}
