package provisioner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// sources adds a finalizer to the sources of clones and restores, and removes it from snapshots that no claim needs any more. The controllers
// cloneprotect and snapshotprotect remove it from claims, and from snapshots that this process does not know of. Safe for concurrent use.
type sources struct {
	reader    *lookup.Reader
	informers Informers
	queue     *loop.Loop[types.NamespacedName] // snapshots that lose their finalizer
	// outstanding reports whether a volume from the source with that source.Key is outstanding.
	outstanding func(key string) bool
	// hasVolume reports whether the claim has a PersistentVolume.
	hasVolume func(claim *corev1.PersistentVolumeClaim) bool

	mu  sync.Mutex
	due map[types.NamespacedName]types.UID // snapshots that lose their finalizer when no claim needs them → UID, "" for any
}

func newSources(cfg Config, states *states, outstanding func(key string) bool) (*sources, error) {
	s := &sources{reader: cfg.Reader, informers: cfg.Informers, outstanding: outstanding, due: map[types.NamespacedName]types.UID{}}
	s.hasVolume = func(claim *corev1.PersistentVolumeClaim) bool {
		_, saved := states.get(claim.UID).(provisioning.Saved) // not bound yet
		return claim.Spec.VolumeName != "" || saved || cfg.Reader.ProvisionedPV(claim) != nil
	}
	var err error
	s.queue, err = loop.New(loop.Config[types.NamespacedName]{
		Name: "snapshotprotection", Workers: 1, RetryStart: cfg.RetryStart, RetryMax: cfg.RetryMax,
	})
	return s, err
}

// protect adds the finalizer to the source of the plan. asRead is the source snapshot if it was just read, otherwise nil. For an outstanding
// operation it returns no error: the operation must continue even if its source is deleted.
func (s *sources) protect(ctx context.Context, plan *provisioning.Plan, asRead *snapv1.VolumeSnapshot, outstanding bool) error {
	ref := plan.Source
	name := types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}
	var err error
	switch ref.Kind {
	case source.None, source.Populator:
		return nil
	case source.Claim:
		err = s.protectClaim(ctx, name, plan.SourceUID)
	case source.Snapshot:
		err = s.protectSnapshot(ctx, name, plan.SourceUID, asRead)
		if apierrors.IsForbidden(err) {
			klog.FromContext(ctx).Info("Restoring from a snapshot without the finalizer that protects it, grant update on volumesnapshots.snapshot.storage.k8s.io", "VolumeSnapshot", klog.KRef(ref.Namespace, ref.Name), "err", err)
			return nil
		}
	}
	if err == nil || outstanding {
		return nil
	}
	return fmt.Errorf("protect %s %s/%s as data source: %w", ref.KindName, ref.Namespace, ref.Name, err)
}

func (s *sources) protectClaim(ctx context.Context, name types.NamespacedName, uid types.UID) error {
	if claim := s.reader.Cache.Claim(name.Namespace, name.Name); claim != nil && claim.UID == uid && slices.Contains(claim.Finalizers, wellknown.FinalizerCloneSource) {
		return nil
	}
	_, err := cluster.UpdateClaim(ctx, s.reader.Client, name, uid, func(live *corev1.PersistentVolumeClaim) (changed bool) {
		live.Finalizers, changed = cluster.AddFinalizer(live.Finalizers, wellknown.FinalizerCloneSource)
		return changed
	})
	return err
}

// protectSnapshot updates asRead. It reads the snapshot again only if asRead is nil or the update conflicts.
func (s *sources) protectSnapshot(ctx context.Context, name types.NamespacedName, uid types.UID, asRead *snapv1.VolumeSnapshot) error {
	if asRead != nil {
		finalizers, changed := cluster.AddFinalizer(asRead.Finalizers, wellknown.FinalizerSnapshotSource)
		if !changed {
			return nil
		}
		protected := asRead.DeepCopy()
		protected.Finalizers = finalizers
		_, err := s.reader.Snapshots.SnapshotV1().VolumeSnapshots(name.Namespace).Update(ctx, protected, metav1.UpdateOptions{})
		if !apierrors.IsConflict(err) {
			return err
		}
	}
	_, err := cluster.UpdateSnapshot(ctx, s.reader.Snapshots, name, uid, func(live *snapv1.VolumeSnapshot) (changed bool) {
		live.Finalizers, changed = cluster.AddFinalizer(live.Finalizers, wellknown.FinalizerSnapshotSource)
		return changed
	})
	return err
}

// release removes the finalizer from the source of the plan if that is a snapshot, as soon as no other claim needs it.
func (s *sources) release(ctx context.Context, plan *provisioning.Plan) {
	if plan.Source.Kind != source.Snapshot {
		return
	}
	name := types.NamespacedName{Namespace: plan.Source.Namespace, Name: plan.Source.Name}
	s.mu.Lock()
	s.due[name] = plan.SourceUID
	s.mu.Unlock()
	if s.sync(ctx, name) != loop.Done() {
		s.queue.Add(name)
	}
}

// sync removes the finalizer from the snapshot, unless a claim needs it. Then onClaim queues the snapshot when the claim is bound or deleted.
func (s *sources) sync(ctx context.Context, name types.NamespacedName) loop.Result {
	s.mu.Lock()
	uid, due := s.due[name]
	s.mu.Unlock()
	if !due {
		return loop.Done()
	}
	needed, err := s.isNeeded(name)
	if needed {
		return loop.Done()
	}
	if err == nil {
		_, err = cluster.UpdateSnapshot(ctx, s.reader.Snapshots, name, uid, func(live *snapv1.VolumeSnapshot) (changed bool) {
			live.Finalizers, changed = cluster.RemoveFinalizer(live.Finalizers, wellknown.FinalizerSnapshotSource)
			return changed
		})
	}
	if err != nil && !errors.Is(err, cluster.ErrGone) {
		klog.FromContext(ctx).V(2).Info("Cannot remove the finalizer from the snapshot", "VolumeSnapshot", klog.KRef(name.Namespace, name.Name), "err", err)
		if !apierrors.IsForbidden(err) {
			return loop.Requeue()
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.due, name)
	return loop.Done()
}

// isNeeded reports whether a volume from the snapshot is outstanding, or a claim without a volume has the snapshot as its source.
func (s *sources) isNeeded(name types.NamespacedName) (bool, error) {
	key := source.SnapshotKey(name.Namespace, name.Name)
	if s.outstanding(key) {
		return true, nil
	}
	var grants source.Grants
	if s.reader.Settings.CrossNamespace {
		grants = s.reader.Cache.Grants
	}
	claims := slices.DeleteFunc(slices.Clone(s.informers.ClaimsBySource(key)), s.hasVolume)
	by, err := source.InUse(claims, grants)
	return by != nil, err
}

// onClaim queues the source snapshot of a claim that is now bound or deleted.
func (s *sources) onClaim(old, now *corev1.PersistentVolumeClaim) {
	if old == nil || old.Spec.VolumeName != "" || (now != nil && now.Spec.VolumeName == "") {
		return
	}
	ref, err := source.Of(old, true)
	if err != nil || ref.Kind != source.Snapshot {
		return
	}
	name := types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, due := s.due[name]; due {
		s.queue.Add(name)
	}
}
