package protection

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	snapclientset "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// Hold says why a PVC or VolumeSnapshot that is the data source of a new volume must keep its
// finalizer. The zero value means that nothing holds the source.
type Hold struct {
	// Claim is a claim that waits for a volume from the source. It holds the source without a time limit.
	Claim *corev1.PersistentVolumeClaim
	// Orphan reports that the driver may still be reading the source for an orphan, which is a volume
	// that no claim waits for anymore.
	Orphan bool
	// Until is when the hold of an orphan ends. It is zero if no end is set.
	Until time.Time
}

// Held reports whether the finalizer must stay.
func (h Hold) Held() bool { return h.Claim != nil || h.Orphan }

// Users finds out who still uses a data source. Sources are identified by their source.Key.
type Users struct {
	// Claims returns the cached claims that name a source.
	Claims func(key string) []*corev1.PersistentVolumeClaim
	// Grants is nil if claims cannot use sources in other namespaces.
	Grants source.Grants
	// Operations, if not nil, reports whether this process has requested a volume from a source,
	// and that volume may exist without a PersistentVolume.
	Operations func(key string) bool
	// OrphanLimit is how long orphans hold a source after its deletion timestamp. Zero means no limit.
	OrphanLimit time.Duration
	// IgnoreOrphans means that only claims that aren't being deleted hold a source. It is meant for
	// snapshots. The snapshot controller deletes a snapshot's data whatever finalizers it has, so the
	// hold of an orphan would only delay the deletion of the namespace.
	IgnoreOrphans bool
}

// Hold returns what holds a source. deletedAt is the source's deletion timestamp, and may be nil.
// Hold sends no request. After an error, the finalizer must stay.
func (u Users) Hold(key string, deletedAt *metav1.Time) (Hold, error) {
	var living, terminating []*corev1.PersistentVolumeClaim
	for _, claim := range u.Claims(key) {
		if claim.DeletionTimestamp == nil {
			living = append(living, claim)
		} else {
			terminating = append(terminating, claim)
		}
	}
	if claim, err := source.InUse(living, u.Grants); claim != nil || err != nil || u.IgnoreOrphans {
		return Hold{Claim: claim}, err
	}

	// No living claim needs the source. An orphan may still hold it, until OrphanLimit is over.
	orphan := Hold{Orphan: true}
	if deletedAt != nil && u.OrphanLimit > 0 {
		orphan.Until = deletedAt.Add(u.OrphanLimit)
		if !time.Now().Before(orphan.Until) {
			return Hold{}, nil
		}
	}
	if u.Operations != nil && u.Operations(key) {
		return orphan, nil
	}
	// Another process may be creating the volume of a claim that is being deleted.
	if claim, err := source.InUse(terminating, u.Grants); claim == nil {
		return Hold{}, err
	}
	return orphan, nil
}

// ReleaseSnapshot removes the finalizer from a snapshot, or returns what holds the snapshot. It does
// nothing if the snapshot is gone, if its UID is not uid, or if isOwn returns false. An empty uid
// matches any snapshot.
func (u Users) ReleaseSnapshot(
	ctx context.Context, client snapclientset.Interface, name types.NamespacedName, uid types.UID,
	isOwn func(*snapv1.VolumeSnapshot) (bool, error),
) (Hold, error) {
	var hold Hold
	var checkErr error
	_, err := cluster.UpdateSnapshot(ctx, client, name, uid, func(live *snapv1.VolumeSnapshot) bool {
		if !slices.Contains(live.Finalizers, wellknown.FinalizerSnapshotSource) {
			return false
		}
		if own, err := isOwn(live); !own {
			checkErr = err
			return false
		}

		// This check comes after all reads, because a restore may have begun during them.
		hold, checkErr = u.Hold(source.SnapshotKey(name.Namespace, name.Name), live.DeletionTimestamp)
		if checkErr != nil || hold.Held() {
			return false
		}

		klog.FromContext(ctx).V(2).Info("Removing the finalizer of the snapshot", "VolumeSnapshot", klog.KObj(live))
		live.Finalizers, _ = cluster.RemoveFinalizer(live.Finalizers, wellknown.FinalizerSnapshotSource)
		return true
	})
	if err != nil && !errors.Is(err, cluster.ErrGone) {
		return hold, err
	}
	return hold, checkErr
}

// ContentName returns the name of the snapshot's VolumeSnapshotContent, or "" if there is none yet.
func ContentName(snapshot *snapv1.VolumeSnapshot) string {
	if snapshot.Status != nil && snapshot.Status.BoundVolumeSnapshotContentName != nil {
		return *snapshot.Status.BoundVolumeSnapshotContentName
	}
	return ptr.Deref(snapshot.Spec.Source.VolumeSnapshotContentName, "")
}

// OwnsContent reads a VolumeSnapshotContent and reports whether it belongs to the driver. It
// returns true if there is no content, because any driver may then remove the finalizer.
func OwnsContent(ctx context.Context, client snapclientset.Interface, driver, name string) (bool, error) {
	if name == "" {
		return true, nil
	}
	content, err := client.SnapshotV1().VolumeSnapshotContents().Get(ctx, name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return true, nil
	case err != nil:
		return false, fmt.Errorf("read content %q: %w", name, err)
	}
	return content.Spec.Driver == driver, nil
}
