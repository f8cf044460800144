package sources

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	snapclientset "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/protection"
	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// recheckProtected is the delay before a snapshot that got the finalizer is checked for claims that
// need it. The claim may have been deleted before the finalizer was added, and then no event follows.
const recheckProtected = 5 * time.Second

// Protector adds a finalizer to the PVC or VolumeSnapshot that a new volume is copied from, and removes
// it from snapshots that no claim needs any more. The controller cloneprotect removes it from PVCs, and
// snapshotprotect from snapshots that this process doesn't know of. It is safe for concurrent use.
type Protector struct {
	client    kubernetes.Interface
	snapshots snapclientset.Interface
	cache     lookup.Cache
	settings  provisioning.Settings
	// node is empty unless the sidecar runs on every node (--node-deployment).
	node string

	// users finds the claims that hold a snapshot, which means that they still need it.
	users protection.Users
	// queue has the snapshots whose finalizer may have to be removed.
	queue *loop.Loop[types.NamespacedName]
	// HasVolume reports whether the claim has a PersistentVolume.
	HasVolume func(claim *corev1.PersistentVolumeClaim) bool
	// claimByUID returns nil if the cache has no such claim.
	claimByUID func(uid types.UID) *corev1.PersistentVolumeClaim

	mu sync.Mutex
	// due has the snapshots that lose their finalizer as soon as no claim holds them. The value is the
	// snapshot's UID from a plan, or "" for an unread snapshot, which may belong to another driver.
	due map[types.NamespacedName]types.UID
}

// Claims is the cache of claims.
type Claims interface {
	ClaimByUID(uid types.UID) *corev1.PersistentVolumeClaim
	ClaimsBySource(key string) []*corev1.PersistentVolumeClaim
}

// waitingIndex is implemented by a Claims cache that can leave out the Bound claims of a data source.
type waitingIndex interface {
	WaitingClaimsBySource(key string) []*corev1.PersistentVolumeClaim
}

var _ waitingIndex = (*cluster.Informers)(nil)

// NewProtector returns a Protector. Failed removals of a finalizer are retried only by Run.
func NewProtector(parts *shared.Parts, claims Claims, states *claimstate.Table) (*Protector, error) {
	s := &Protector{
		client:    parts.Reader.Client,
		snapshots: parts.Reader.Snapshots,
		cache:     parts.Reader.Cache,
		settings:  parts.Reader.Settings,
		node:      parts.Reader.Node,
		due:       map[types.NamespacedName]types.UID{},

		claimByUID: claims.ClaimByUID,
	}
	s.HasVolume = func(claim *corev1.PersistentVolumeClaim) bool {
		_, saved := states.Get(claim.UID).(provisioning.Saved) // The claim may not be bound yet.
		return claim.Spec.VolumeName != "" || saved || parts.Reader.ProvisionedPV(claim) != nil
	}

	bySource := claims.ClaimsBySource
	if index, ok := claims.(waitingIndex); ok {
		bySource = index.WaitingClaimsBySource
	}
	s.users = protection.Users{
		Claims: func(key string) []*corev1.PersistentVolumeClaim {
			return slices.DeleteFunc(slices.Clone(bySource(key)), s.HasVolume)
		},
		IgnoreOrphans: true,
	}
	if parts.Reader.Settings.CrossNamespace {
		s.users.Grants = parts.Reader.Cache.Grants
	}

	var err error
	s.queue, err = loop.New(loop.Config[types.NamespacedName]{
		Name:       "snapshotprotection",
		Workers:    1,
		RetryStart: parts.RetryStart,
		RetryMax:   parts.RetryMax,
	})
	return s, err
}

// Run removes finalizers from snapshots until stop ends.
func (s *Protector) Run(stop, work context.Context) { s.queue.Run(stop, work, s.sync) }

// Protect adds the finalizer to the plan's data source. asRead is the source snapshot if it was
// just read, and otherwise nil. outstanding means that an earlier call may have created the volume.
// Protect then returns no error, because the operation must continue even if its source is deleted.
func (s *Protector) Protect(
	ctx context.Context, plan *provisioning.Plan, asRead *snapv1.VolumeSnapshot, outstanding bool,
) error {
	ref := plan.Source
	name := types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}
	var err error
	switch ref.Kind {
	case source.None, source.Populator:
		return nil
	case source.Claim:
		err = s.protectClaim(ctx, name, plan.SourceUID)
	case source.Snapshot:
		// A claim that is bound or deleted holds no snapshot, so repeating its request must not add
		// the finalizer again.
		if outstanding && claimstate.IsBoundOrDeleted(s.claimByUID(plan.Claim.UID)) {
			return nil
		}

		err = s.protectSnapshot(ctx, name, plan.SourceUID, asRead)
		if apierrors.IsForbidden(err) {
			klog.FromContext(ctx).Info(
				"Restoring from a snapshot without the finalizer that protects it, grant update on volumesnapshots.snapshot.storage.k8s.io",
				"VolumeSnapshot", klog.KRef(ref.Namespace, ref.Name), "err", err)
			return nil
		}
		if !errors.Is(err, cluster.ErrGone) { // Even a write that failed may have taken effect.
			s.setDue(name, plan.SourceUID)
			s.queue.AddAfter(name, recheckProtected)
		}
	}

	if err == nil || outstanding {
		return nil
	}
	return fmt.Errorf("protect %s %s/%s as data source: %w", ref.KindName, ref.Namespace, ref.Name, err)
}

func (s *Protector) protectClaim(ctx context.Context, name types.NamespacedName, uid types.UID) error {
	// Skip the write if the cache shows the finalizer. The cache isn't trusted for a source that is
	// being deleted, because that may just have lost the finalizer.
	cached := s.cache.Claim(name.Namespace, name.Name)
	if cached != nil && cached.UID == uid && cached.DeletionTimestamp == nil &&
		slices.Contains(cached.Finalizers, wellknown.FinalizerCloneSource) {
		return nil
	}

	_, err := cluster.UpdateClaim(ctx, s.client, name, uid, func(live *corev1.PersistentVolumeClaim) (changed bool) {
		live.Finalizers, changed = cluster.AddFinalizer(live.Finalizers, wellknown.FinalizerCloneSource)
		return changed
	})
	return err
}

// protectSnapshot adds the finalizer by updating asRead. It reads the snapshot again only if asRead
// is nil or the update conflicts.
func (s *Protector) protectSnapshot(
	ctx context.Context, name types.NamespacedName, uid types.UID, asRead *snapv1.VolumeSnapshot,
) error {
	if asRead != nil {
		finalizers, changed := cluster.AddFinalizer(asRead.Finalizers, wellknown.FinalizerSnapshotSource)
		// A snapshot that is being deleted can't get a new finalizer. Planning has already found
		// that it may be restored anyway.
		if !changed || asRead.DeletionTimestamp != nil {
			return nil
		}
		protected := asRead.DeepCopy()
		protected.Finalizers = finalizers
		_, err := s.snapshots.SnapshotV1().VolumeSnapshots(name.Namespace).Update(ctx, protected, metav1.UpdateOptions{})
		if !apierrors.IsConflict(err) {
			return err
		}
	}

	var tooLate bool
	_, err := cluster.UpdateSnapshot(ctx, s.snapshots, name, uid, func(live *snapv1.VolumeSnapshot) (changed bool) {
		live.Finalizers, changed = cluster.AddFinalizer(live.Finalizers, wellknown.FinalizerSnapshotSource)
		tooLate = changed && live.DeletionTimestamp != nil
		return changed && !tooLate
	})
	if err == nil && tooLate {
		return errors.New("its deletion has just begun") // The next plan decides whether it can still be restored.
	}
	return err
}

// Release removes the finalizer from the plan's data source if that is a snapshot, as soon as no
// other claim needs it.
func (s *Protector) Release(ctx context.Context, plan *provisioning.Plan) {
	if plan.Source.Kind != source.Snapshot {
		return
	}
	name := types.NamespacedName{Namespace: plan.Source.Namespace, Name: plan.Source.Name}
	s.setDue(name, plan.SourceUID)
	if s.sync(ctx, name) != loop.Done() {
		s.queue.Add(name)
	}
}

func (s *Protector) setDue(name types.NamespacedName, uid types.UID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.due[name] = uid
}

// sync removes the finalizer from the snapshot, unless something holds it.
func (s *Protector) sync(ctx context.Context, name types.NamespacedName) loop.Result {
	s.mu.Lock()
	uid, due := s.due[name]
	s.mu.Unlock()
	if !due {
		return loop.Done()
	}

	hold, err := s.releaseSnapshot(ctx, name, uid)
	switch {
	case err != nil:
		klog.FromContext(ctx).V(2).Info("Cannot remove the finalizer from the snapshot",
			"VolumeSnapshot", klog.KRef(name.Namespace, name.Name), "err", err)
		if !apierrors.IsForbidden(err) {
			return loop.Requeue()
		}
	case hold.Claim != nil:
		return loop.Done() // OnClaim queues the snapshot again.
	}

	// Either nothing is left to do, or the sidecar has no permission to remove the finalizer.
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.due, name)
	return loop.Done()
}

// releaseSnapshot removes the finalizer, or returns what holds the snapshot. If the cache shows a
// claim that holds it, no request is sent.
func (s *Protector) releaseSnapshot(
	ctx context.Context, name types.NamespacedName, uid types.UID,
) (protection.Hold, error) {
	if hold, err := s.users.Hold(source.SnapshotKey(name.Namespace, name.Name), nil); err != nil || hold.Claim != nil {
		return hold, err
	}
	return s.users.ReleaseSnapshot(ctx, s.snapshots, name, uid, func(live *snapv1.VolumeSnapshot) (bool, error) {
		if uid != "" {
			return true, nil // Planning has already checked that the snapshot belongs to this driver.
		}
		return protection.OwnsContent(ctx, s.snapshots, s.settings.Driver, protection.ContentName(live))
	})
}

// OnClaim queues the source snapshot of a claim that is now bound, being deleted or gone.
func (s *Protector) OnClaim(old, now *corev1.PersistentVolumeClaim) {
	if old == nil || old.Spec.VolumeName != "" || !claimstate.IsBoundOrDeleted(now) {
		return
	}
	ref, err := source.Of(old, true)
	if err != nil || ref.Kind != source.Snapshot {
		return
	}
	name := types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}

	// The claim has given up on its restore if it goes away without a volume.
	abandoned := s.restores(old) && !s.HasVolume(old)
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, due := s.due[name]; !due {
		if !abandoned {
			return
		}
		s.due[name] = "" // An earlier process may have added the finalizer.
	}
	s.queue.Add(name)
}

// restores reports whether this instance is the one that restores the snapshot of the claim.
func (s *Protector) restores(claim *corev1.PersistentVolumeClaim) bool {
	onThisNode := s.node == "" || s.node == volume.SelectedNode(claim)
	return s.settings.Capabilities.Snapshot && s.settings.Ours(claim) && onThisNode
}
