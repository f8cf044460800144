package lookup

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// caughtUpPoll is how often a running LIST request checks whether the informer cache has caught up,
// which makes the request unnecessary.
const caughtUpPoll = 50 * time.Millisecond

// errCaughtUp is the cause with which an unnecessary list is canceled.
var errCaughtUp = errors.New("the cache has caught up")

// nameIndex maps a key to the names of the objects that have it.
type nameIndex map[string][]string

// sharedList lists a resource from the API server until its informer cache has caught up. After a
// start or a change of leader, the cache may lack the last writes of the previous process.
//
// One list is enough for all workers. Any later change has a higher resource version than this
// process's takeover. So by the time the cache shows such a change, it has caught up. The zero
// value is ready for use, and a sharedList is safe for concurrent use.
type sharedList[Index nameIndex | *volumeList] struct {
	listing singleflight.Group
	// result is nil before the list, and after the cache has caught up.
	result atomic.Pointer[listResult[Index]]
}

type listResult[Index any] struct {
	index Index
	// selector is the label selector that the node had for PVs before the list, if any.
	selector string
}

// get returns the index of the listed objects, or nil if the cache has caught up. The index is
// read-only, and the objects may have changed since the list. If the list fails, all concurrent
// callers get the error, and the next caller retries.
//
// The list is canceled once the cache has caught up, so the caller must read the cache afterwards.
func (s *sharedList[Index]) get(
	ctx context.Context, r *Reader, resource cluster.Resource, list func(context.Context) (Index, error),
) (Index, error) {
	if r.Cache.CaughtUp(resource) {
		s.result.Store(nil)
		return nil, nil
	}

	// All callers share one request. But once a node has dropped its selector, an earlier list is
	// both incomplete and outdated.
	selector := r.Scope.PVSelector()
	result, err, _ := s.listing.Do(selector, func() (any, error) {
		if earlier := s.result.Load(); earlier != nil && earlier.selector == selector {
			return earlier.index, nil
		}
		listCtx, cancel := untilCaughtUp(ctx, r.Cache, resource)
		defer cancel()

		index, err := list(listCtx)
		if errors.Is(context.Cause(listCtx), errCaughtUp) {
			return Index(nil), nil
		}
		if err == nil {
			s.result.Store(&listResult[Index]{index, selector})
		}
		return index, err
	})
	index, _ := result.(Index)
	return index, err
}

// untilCaughtUp returns a context that also ends when the cache has caught up.
func untilCaughtUp(ctx context.Context, cache Cache, resource cluster.Resource) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		caughtUp := func(context.Context) (bool, error) { return cache.CaughtUp(resource), nil }
		if wait.PollUntilContextCancel(ctx, caughtUpPoll, false, caughtUp) == nil {
			cancel(errCaughtUp)
		}
	}()
	return ctx, func() { cancel(nil) }
}

// volumeList has the listed PersistentVolumes that may share data with the driver's volumes.
type volumeList struct {
	// cached has the names of the Bound PersistentVolumes that the cache has in the same version.
	// Nearly all PersistentVolumes are like that, and copies would take more memory than the cache.
	cached sets.Set[string]
	// others has the remaining PersistentVolumes.
	others deleteguard.Index
}

// listedVolumes returns the shared list of PersistentVolumes, or nil if the cache has caught up.
func (r *Reader) listedVolumes(ctx context.Context) (*volumeList, error) {
	return r.listedPVs.get(ctx, r, cluster.PVs, r.listPVs)
}

func (r *Reader) listPVs(ctx context.Context) (*volumeList, error) {
	list := &volumeList{cached: sets.New[string](), others: deleteguard.Index{}}
	for pv, err := range r.selectedPVs(ctx, r.deletionClient()) {
		if err != nil {
			return nil, fmt.Errorf("list PersistentVolumes: %w", err)
		}
		// The checks before a deletion ignore the volumes of other drivers and nodes. A node's
		// cache lacks the PVs of other nodes, so the code below would copy all of them.
		if !r.MayShareData(pv) {
			continue
		}

		switch cached := r.CachedPV(pv); {
		case cached == nil || !sameVersion(cached, pv):
			pv.ManagedFields = nil
			list.others.Add(r.VolumeOf(pv.DeepCopy())) // The copy lets the page of the list be freed.
		case cached.Status.Phase == corev1.VolumeBound && !deletions.MayHaveBegun(cached):
			list.cached.Insert(cached.Name)
		default:
			list.others.Add(r.VolumeOf(cached))
		}
	}
	return list, nil
}

// selectedPVs lists the PersistentVolumes with the label selector of the cache, if that has one.
func (r *Reader) selectedPVs(ctx context.Context, client kubernetes.Interface) iter.Seq2[*corev1.PersistentVolume, error] {
	selector := r.Scope.PVSelector()
	return cluster.Items[corev1.PersistentVolume](ctx,
		func(ctx context.Context, options metav1.ListOptions) (*corev1.PersistentVolumeList, error) {
			options.LabelSelector = selector
			return client.CoreV1().PersistentVolumes().List(ctx, options)
		})
}

func sameVersion(a, b metav1.Object) bool {
	return a.GetUID() == b.GetUID() && a.GetResourceVersion() != "" && a.GetResourceVersion() == b.GetResourceVersion()
}

// listAttachments returns the names of the VolumeAttachments that are missing or outdated in the
// cache, by the name of their PersistentVolume.
func (r *Reader) listAttachments(ctx context.Context) (nameIndex, error) {
	index := nameIndex{}
	client := r.deletionClient().StorageV1().VolumeAttachments()
	for attachment, err := range cluster.Items[storagev1.VolumeAttachment](ctx, client.List) {
		if err != nil {
			return nil, err
		}

		isSame := func(cached *storagev1.VolumeAttachment) bool { return sameVersion(cached, attachment) }
		if pvName := attachment.Spec.Source.PersistentVolumeName; pvName != nil &&
			!slices.ContainsFunc(r.Cache.AttachmentsOf(*pvName), isSame) {
			index[*pvName] = append(index[*pvName], attachment.Name)
		}
	}
	return index, nil
}
