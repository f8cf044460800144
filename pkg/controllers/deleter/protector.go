package deleter

import (
	"context"
	"sync"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// finalizerWorkers is the number of workers that change finalizers of existing PersistentVolumes.
const finalizerWorkers = 2

// protector is the controller that prepares PersistentVolumes for their deletion: it keeps their finalizer and their
// annotations up to date, and tells the user of their delete delay. It never calls the driver, and has its own workers
// so that it does not delay deletions.
type protector struct {
	*common
	background kubernetes.Interface
	pod        *corev1.ObjectReference // nil if it is not known
	queue      *loop.Loop[string]      // names of PersistentVolumes

	history       delayHistory
	earlierEvents earlierEvents
	backlog       backlog
}

func newProtector(cfg Config, c *common) (p *protector, err error) {
	p = &protector{common: c, background: cfg.Background, pod: cfg.Pod, backlog: backlog{changed: make(chan struct{}, 1)}}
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
		if !p.isOursOfClass(pv, class.Name) {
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
	for _, name := range p.states.where(func(s state) bool { return s.finalizerDenied }) {
		p.queue.Add(name)
	}
}

// forget drops the state of a deleted PersistentVolume.
func (p *protector) forget(pv *corev1.PersistentVolume) {
	p.queue.Forget(pv.Name)
	p.events.Forget(pv.UID)
	p.states.forget(pv.UID)
}

// forgetDeleted is like Controller.forgetDeleted.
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
	ctx = klog.NewContext(ctx, p.loggerFor(ctx, pv))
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
