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

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared/protection"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// recheckProtected is how long after adding the finalizer to a snapshot the Protector checks that a
// claim still needs the snapshot. The claim may have been deleted just before the finalizer was
// added, and then no event would trigger the check.
const recheckProtected = 5 * time.Second

// Protector adds a finalizer to the PVC or VolumeSnapshot that a new volume is copied from. It also
// removes the finalizer from a snapshot that no claim needs anymore. Two other controllers remove
// the remaining finalizers: cloneprotect handles PVCs, and snapshotprotect handles the snapshots
// that this process doesn't know of. A Protector is safe for concurrent use.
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
	// toRelease has the snapshots that lose their finalizer as soon as no claim holds them. The value
	// is the snapshot's UID from a plan. It is "" if the snapshot hasn't been read, and so may belong
	// to another driver.
	toRelease map[types.NamespacedName]types.UID
}

// Claims is the cache of claims.
type Claims interface {
	// ClaimByUID returns nil if there is no such claim.
	ClaimByUID(uid types.UID) *corev1.PersistentVolumeClaim
	// WaitingClaimsBySource returns the claims that aren't Bound and whose data source has the key.
	WaitingClaimsBySource(key string) []*corev1.PersistentVolumeClaim
}

// NewProtector returns a Protector. Failed removals of a finalizer are retried only by Run.
func NewProtector(parts *shared.Parts, claims Claims, states *claimstate.Table) (*Protector, error) {
	p := &Protector{
		client:     parts.Reader.Client,
		snapshots:  parts.Reader.Snapshots,
		cache:      parts.Reader.Cache,
		settings:   parts.Reader.Settings,
		node:       parts.Reader.Node,
		toRelease:  map[types.NamespacedName]types.UID{},
		claimByUID: claims.ClaimByUID,
	}
	p.HasVolume = func(claim *corev1.PersistentVolumeClaim) bool {
		_, saved := states.Get(claim.UID).(provisioning.Saved) // The claim may not be bound yet.
		return claim.Spec.VolumeName != "" || saved || parts.Reader.ProvisionedPV(claim) != nil
	}

	p.users = protection.Users{
		Claims: func(key string) []*corev1.PersistentVolumeClaim {
			return slices.DeleteFunc(slices.Clone(claims.WaitingClaimsBySource(key)), p.HasVolume)
		},
		IgnoreOrphans: true,
	}
	if parts.Reader.Settings.CrossNamespace {
		p.users.Grants = parts.Reader.Cache.Grants
	}

	var err error
	p.queue, err = loop.New(loop.Config[types.NamespacedName]{
		Name:       "snapshotprotection",
		Workers:    1,
		RetryStart: parts.RetryStart,
		RetryMax:   parts.RetryMax,
	})
	return p, err
}

// Run removes finalizers from snapshots until stopCtx ends.
func (p *Protector) Run(stopCtx, workCtx context.Context) { p.queue.Run(stopCtx, workCtx, p.sync) }

// Call describes the CreateVolume call that a data source is protected for.
type Call struct {
	// JustRead is the source snapshot if the caller has just read it, and otherwise nil.
	JustRead *snapv1.VolumeSnapshot
	// VolumeMayExist means that an earlier call may have created the volume.
	VolumeMayExist bool
}

// Protect adds the finalizer to the plan's data source. If the volume may exist, Protect returns no
// error, because the operation must continue even if its source is deleted.
func (p *Protector) Protect(ctx context.Context, plan *provisioning.Plan, call Call) error {
	ref := plan.Source
	name := types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}

	var err error
	switch ref.Kind {
	case source.None, source.Populator:
		return nil
	case source.Claim:
		err = p.protectClaim(ctx, name, plan.SourceUID)
	case source.Snapshot:
		// A claim that is bound or deleted holds no snapshot, so repeating its request must not add
		// the finalizer again.
		if call.VolumeMayExist && claimstate.IsBoundOrDeleted(p.claimByUID(plan.Claim.UID)) {
			return nil
		}

		err = p.protectSnapshot(ctx, name, plan.SourceUID, call.JustRead)
		if apierrors.IsForbidden(err) {
			klog.FromContext(ctx).Info(
				"Restoring from a snapshot without the finalizer that protects it, grant update on volumesnapshots.snapshot.storage.k8s.io",
				"VolumeSnapshot", klog.KRef(ref.Namespace, ref.Name), "err", err)
			return nil
		}
		if !errors.Is(err, cluster.ErrGone) { // Even a write that failed may have taken effect.
			p.markForRelease(name, plan.SourceUID)
			p.queue.AddAfter(name, recheckProtected)
		}
	}

	if err == nil || call.VolumeMayExist {
		return nil
	}
	return fmt.Errorf("protect %s %s/%s as data source: %w", ref.KindName, ref.Namespace, ref.Name, err)
}

func (p *Protector) protectClaim(ctx context.Context, name types.NamespacedName, uid types.UID) error {
	// Skip the write if the cache shows the finalizer. The cache isn't trusted if the source is
	// being deleted, because such a source may just have lost the finalizer.
	cached := p.cache.Claim(name.Namespace, name.Name)
	if cached != nil && cached.UID == uid && cached.DeletionTimestamp == nil &&
		slices.Contains(cached.Finalizers, wellknown.FinalizerCloneSource) {
		return nil
	}

	_, err := cluster.UpdateClaim(ctx, p.client, name, uid, func(live *corev1.PersistentVolumeClaim) (changed bool) {
		live.Finalizers, changed = cluster.AddFinalizer(live.Finalizers, wellknown.FinalizerCloneSource)
		return changed
	})
	return err
}

// protectSnapshot adds the finalizer. It reads the snapshot only if justRead is nil or outdated.
func (p *Protector) protectSnapshot(
	ctx context.Context, name types.NamespacedName, uid types.UID, justRead *snapv1.VolumeSnapshot,
) error {
	if justRead != nil {
		finalizers, changed := cluster.AddFinalizer(justRead.Finalizers, wellknown.FinalizerSnapshotSource)
		// A snapshot that is being deleted can't get a new finalizer. Planning has already found
		// that it may be restored anyway.
		if !changed || justRead.DeletionTimestamp != nil {
			return nil
		}
		protected := justRead.DeepCopy()
		protected.Finalizers = finalizers
		_, err := p.snapshots.SnapshotV1().VolumeSnapshots(name.Namespace).Update(ctx, protected, metav1.UpdateOptions{})
		if !apierrors.IsConflict(err) {
			return err
		}
	}

	var tooLate bool
	_, err := cluster.UpdateSnapshot(ctx, p.snapshots, name, uid, func(live *snapv1.VolumeSnapshot) (changed bool) {
		live.Finalizers, changed = cluster.AddFinalizer(live.Finalizers, wellknown.FinalizerSnapshotSource)
		tooLate = changed && live.DeletionTimestamp != nil
		return changed && !tooLate
	})
	if err == nil && tooLate {
		return errors.New("its deletion has just begun") // The next plan decides whether it can still be restored.
	}
	return err
}

// Release is called when the plan no longer needs its data source. If the source is a snapshot, its
// finalizer is removed as soon as no other claim needs the snapshot.
func (p *Protector) Release(ctx context.Context, plan *provisioning.Plan) {
	if plan.Source.Kind != source.Snapshot {
		return
	}
	name := types.NamespacedName{Namespace: plan.Source.Namespace, Name: plan.Source.Name}
	p.markForRelease(name, plan.SourceUID)
	if p.sync(ctx, name) != loop.Done() {
		p.queue.Add(name)
	}
}

func (p *Protector) markForRelease(name types.NamespacedName, uid types.UID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.toRelease[name] = uid
}

// sync removes the finalizer from a snapshot in toRelease, unless a claim still holds the snapshot.
func (p *Protector) sync(ctx context.Context, name types.NamespacedName) loop.Result {
	p.mu.Lock()
	uid, isMarked := p.toRelease[name]
	p.mu.Unlock()
	if !isMarked {
		return loop.Done()
	}

	hold, err := p.releaseSnapshot(ctx, name, uid)
	switch {
	case err != nil:
		klog.FromContext(ctx).V(2).Info("Cannot remove the finalizer from the snapshot",
			"VolumeSnapshot", klog.KRef(name.Namespace, name.Name), "err", err)
		if !apierrors.IsForbidden(err) {
			return loop.Requeue()
		}
	case hold.Claim != nil:
		return loop.Done() // OnClaim queues the snapshot again when that claim is bound or deleted.
	}

	// Either nothing is left to do, or the sidecar has no permission to remove the finalizer.
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.toRelease, name)
	return loop.Done()
}

// releaseSnapshot removes the finalizer, or returns the claim that holds the snapshot.
func (p *Protector) releaseSnapshot(
	ctx context.Context, name types.NamespacedName, uid types.UID,
) (protection.Hold, error) {
	// Ask the cache first, which needs no request. The snapshot's deletion timestamp is unknown (nil).
	if hold, err := p.users.Hold(source.SnapshotKey(name.Namespace, name.Name), nil); err != nil || hold.Claim != nil {
		return hold, err
	}

	// The callback reports whether the snapshot belongs to this driver.
	return p.users.ReleaseSnapshot(ctx, p.snapshots, name, uid, func(live *snapv1.VolumeSnapshot) (bool, error) {
		if uid != "" {
			return true, nil // Planning has already checked that the snapshot belongs to this driver.
		}
		return protection.OwnsContent(ctx, p.snapshots, p.settings.Driver, protection.ContentName(live))
	})
}

// OnClaim queues the source snapshot of a claim that is now bound, being deleted or gone.
func (p *Protector) OnClaim(old, now *corev1.PersistentVolumeClaim) {
	if old == nil || old.Spec.VolumeName != "" || !claimstate.IsBoundOrDeleted(now) {
		return
	}
	ref, err := source.Of(old, true) // true accepts a source in another namespace.
	if err != nil || ref.Kind != source.Snapshot {
		return
	}
	name := types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}

	// A claim that goes away without a volume has abandoned its restore. Its snapshot is released
	// even if it isn't in toRelease, because an earlier process may have added the finalizer.
	abandoned := p.restores(old) && !p.HasVolume(old)
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, isMarked := p.toRelease[name]; !isMarked {
		if !abandoned {
			return
		}
		p.toRelease[name] = "" // The snapshot's UID is unknown.
	}
	p.queue.Add(name)
}

// restores reports whether this instance is the one that restores the snapshot of the claim.
func (p *Protector) restores(claim *corev1.PersistentVolumeClaim) bool {
	onThisNode := p.node == "" || p.node == volume.SelectedNode(claim)
	return p.settings.Capabilities.Snapshot && p.settings.Ours(claim) && onThisNode
}
