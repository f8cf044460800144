package deleter

import (
	"context"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/events"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/pvlog"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// finalizerWorkers is the number of workers that change finalizers of existing PersistentVolumes.
const finalizerWorkers = 2

// protectorProvisioner is the part of the provisioner that the removal of a finalizer concerns.
type protectorProvisioner interface {
	// Retain returns an error while a Lease may have an operation that would delete the volume of pv.
	Retain(pv *corev1.PersistentVolume) error
	// ReportPV tells the administrator to look for the volume of pv.
	ReportPV(ctx context.Context, pv *corev1.PersistentVolume, reason provisioning.ReportReason, event provisioning.Event)
}

// protectorConfig describes a protector. All fields but Pod are required.
type protectorConfig struct {
	*shared.Parts
	Provisioner protectorProvisioner
	// Undeleted returns the names of the released PVs whose volume still exists. It may include others.
	Undeleted func() []string
	// Pod is that of this process. It gets a warning while too many volumes wait for their delete delay.
	Pod *corev1.ObjectReference
}

// protector keeps the finalizer and the delete delay of PVs up to date. It has its own workers, so
// that it does not delay deletions.
type protector struct {
	reader       *lookup.Reader
	cache        lookup.Cache
	settings     provisioning.Settings
	client       kubernetes.Interface
	background   kubernetes.Interface
	pvFinalizers *cluster.PVFinalizers
	events       *events.Recorder
	provisioner  protectorProvisioner
	undeleted    func() []string
	pod          *corev1.ObjectReference // nil if it is not known

	queue         *loop.Loop[string] // names of PersistentVolumes
	states        protectorStates
	classReads    sharedRead[*storagev1.StorageClass]
	history       delayHistory
	earlierEvents earlierEvents
	backlog       backlog
}

// newProtector returns a protector for cfg. It sends no request.
func newProtector(cfg protectorConfig) (p *protector, err error) {
	p = &protector{
		reader:       cfg.Reader,
		cache:        cfg.Reader.Cache,
		settings:     cfg.Reader.Settings,
		client:       cfg.Reader.Client,
		background:   cfg.Background,
		pvFinalizers: cfg.Finalizers,
		events:       cfg.Events,
		provisioner:  cfg.Provisioner,
		undeleted:    cfg.Undeleted,
		pod:          cfg.Pod,
		states:       protectorStates{byUID: map[types.UID]protectorState{}},
		backlog:      backlog{changed: make(chan struct{}, 1)},
	}
	p.queue, err = loop.New(loop.Config[string]{
		Name: "pvfinalizers", Workers: finalizerWorkers, RetryStart: cfg.RetryStart, RetryMax: cfg.RetryMax,
		Flow: p.phaseFlowOf,
	})
	return p, err
}

// phaseFlowOf lets released PersistentVolumes take turns with the bound ones, of which thousands may need a patch at once.
func (p *protector) phaseFlowOf(name string) (flow loop.Flow) {
	if pv := p.cache.PV(name); pv != nil {
		flow.Class = string(pv.Status.Phase)
	}
	return flow
}

// run works until ctx ends. That cancels its requests, which the next process repeats.
func (p *protector) run(ctx context.Context) {
	var watcher sync.WaitGroup
	watcher.Go(func() { loop.Restart(ctx, "delayed volumes", p.watchBacklog) })
	p.queue.Run(ctx, ctx, p.sync)
	watcher.Wait()
}

// onPV handles a new version of a PersistentVolume of this driver. old is nil if it is the first.
func (p *protector) onPV(old, now *corev1.PersistentVolume) {
	if old != nil {
		hasNewDelay := old.Annotations[wellknown.AnnDeleteDelay] != now.Annotations[wellknown.AnnDeleteDelay]
		if hasNewDelay || old.Status.Phase != corev1.VolumeReleased {
			p.confirmDelay(now)
		}
	}
	p.review(now, p.classOf(now))
}

// onClass handles a class whose delete delay is new, changed or removed.
func (p *protector) onClass(class *storagev1.StorageClass) {
	isCorrection := p.history.add(class)
	pvs, ok := p.cache.(pvFinder)
	if !ok {
		return
	}
	eachPV(pvs, func(pv *corev1.PersistentVolume) {
		if storagehelpers.GetPersistentVolumeClass(pv) != class.Name || !p.settings.OursPV(pv) {
			return
		}
		if isCorrection {
			p.confirmDelay(pv)
		}
		p.review(pv, class)
		p.forgetDeleted(pv)
	})
}

// pvFinder is a cache that can iterate over its PersistentVolumes.
type pvFinder interface {
	FindPVs(match func(*corev1.PersistentVolume) bool) []*corev1.PersistentVolume
}

// It is found by a type assertion, which would fail in silence.
var _ pvFinder = (*cluster.Informers)(nil)

// eachPV visits the PersistentVolumes one at a time. The cache stores them compactly, so a slice of
// all those of a large class would take more memory than the cache itself.
func eachPV(pvs pvFinder, visit func(*corev1.PersistentVolume)) {
	pvs.FindPVs(func(pv *corev1.PersistentVolume) bool {
		visit(pv)
		return false
	})
}

// onRelease notes when a PV was released. old is nil if this process has not seen the object before.
func (p *protector) onRelease(old, now *corev1.PersistentVolume) {
	p.states.update(now.UID, now.Name, func(s *protectorState) {
		s.protectorRelease = protectorRelease{releaseSeen: time.Now(), foundReleased: old == nil}
	})
}

// onDelayed has the delay of a waiting volume recorded in its PersistentVolume, and then announced.
func (p *protector) onDelayed(pv *corev1.PersistentVolume) {
	p.queue.Add(pv.Name)
	p.backlog.grown()
}

// review queues pv if it has to be changed. class is nil if it is gone.
func (p *protector) review(pv *corev1.PersistentVolume, class *storagev1.StorageClass) {
	p.warnOfLostDelay(pv, class)
	missing := p.promise(pv, class)
	_, hasStaleOptOut := rebind.StaleOptOutPatch(pv)
	if missing != (annotations{}) || hasStaleOptOut || volume.NeededFinalizerChange(pv) != volume.KeepFinalizer {
		p.queue.Add(pv.Name)
	}
}

// retryDenied queues the PersistentVolumes that waited for the permission to change them.
func (p *protector) retryDenied() {
	for _, name := range p.states.where(func(s protectorState) bool { return s.finalizerDenied }) {
		p.queue.Add(name)
	}
}

// remembered returns the names of the PVs that have a state.
func (p *protector) remembered() []string {
	return p.states.where(func(protectorState) bool { return true })
}

// forget drops the state of a deleted PersistentVolume.
func (p *protector) forget(pv *corev1.PersistentVolume) {
	p.queue.Forget(pv.Name)
	p.events.Forget(pv.UID)
	p.states.forget(pv.UID)
}

// forgetDeleted drops the state of pv if its delete event came while that state was being updated.
func (p *protector) forgetDeleted(pv *corev1.PersistentVolume) {
	if p.reader.CachedPV(pv) == nil {
		p.forget(pv)
	}
}

// sync brings the PersistentVolume with that name up to date. Each request has the resource version of the cached object.
// It fails if the object has changed, for instance its reclaim policy, and the next sync decides again.
func (p *protector) sync(ctx context.Context, name string) loop.Result {
	pv := p.cache.PV(name)
	if pv == nil || !p.settings.OursPV(pv) {
		return loop.Done()
	}
	defer p.forgetDeleted(pv)
	ctx = pvlog.NewContext(ctx, pv, p.reader.HandleOf(pv))
	if next := p.protect(ctx, pv); next != loop.Done() {
		return next
	}
	return p.removeStaleOptOut(ctx, pv)
}

// removeStaleOptOut removes the opt-out that came from a claim, once the volume has been bound again.
func (p *protector) removeStaleOptOut(ctx context.Context, pv *corev1.PersistentVolume) loop.Result {
	patch, isStale := rebind.StaleOptOutPatch(pv)
	if !isStale || p.reader.OnOtherNode(pv) {
		return loop.Done()
	}
	if err := shared.PatchPV(ctx, p.background, pv.Name, patch); err != nil {
		klog.FromContext(ctx).V(2).Info("Cannot remove an opt-out that no longer applies, trying again", "reason", err.Error())
		return loop.Requeue()
	}
	return loop.Done()
}

// protect adds the finalizer or removes it, as volume.NeededFinalizerChange or the delete delay decides, and writes the
// annotations.
func (p *protector) protect(ctx context.Context, pv *corev1.PersistentVolume) loop.Result {
	class, err := p.classToFollow(ctx, pv)
	if err != nil {
		klog.FromContext(ctx).Error(err, "Cannot read the delete delay of the StorageClass, trying again")
		return loop.Requeue()
	}
	missing := p.promise(pv, class)
	if wait := p.delayOf(pv, class); wait.Holds(p.correctedNow(pv)) {
		return p.protectDelayed(ctx, pv, wait, missing)
	}
	change := volume.NeededFinalizerChange(pv)
	needsAnnotations := missing != annotations{} && !volume.ShouldDelete(pv) // A volume that is due needs none any more.
	switch {
	case change == volume.KeepFinalizer && !needsAnnotations:
		return loop.Done()
	case change != volume.KeepFinalizer && !p.recordCleared(klog.FromContext(ctx), pv):
		return loop.Requeue()
	}
	next, _ := p.changeFinalizer(ctx, pv, change, missing)
	return next
}
