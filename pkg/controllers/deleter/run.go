package deleter

import (
	"context"
	"errors"
	"fmt"
	"sync"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Run deletes volumes until stop ends. Then it takes no new keys, tries once more to remove the PersistentVolumes of
// deleted volumes, and returns when running calls have finished, or when work ends. It must be called once.
func (c *Controller) Run(stop, work context.Context) error {
	_, errClass := c.cfg.Informers.OnClass(func(old, now *storagev1.StorageClass) {
		if now == nil {
			c.metrics.labels.ForgetClass(old.Name)
		}
	})
	_, errAttachment := c.cfg.Informers.OnAttachment(c.onAttachment)
	_, errPV := c.cfg.Informers.OnPV(c.onPV)
	if err := errors.Join(errClass, errAttachment, errPV); err != nil {
		return fmt.Errorf("deleter: %w", err)
	}
	var workers sync.WaitGroup
	workers.Go(func() { c.queue.Run(stop, work, c.sync) })
	workers.Go(func() { c.finalizers.Run(stop, stop, c.syncFinalizer) }) // its requests are canceled: the next process repeats them
	workers.Go(func() { c.cfg.Finalizers.Run(stop, c.retryDenied) })
	<-stop.Done()
	lastTry, cancel := context.WithTimeout(work, removalGrace)
	defer cancel()
	for _, name := range c.states.where(func(s state) bool { return s.halfDone() && !s.removalDenied }) {
		workers.Go(func() { loop.GuardFunc(lastTry, "drain", func() { c.finish(lastTry, name) }) })
	}
	workers.Wait()
	for _, name := range c.states.where(state.halfDone) {
		klog.FromContext(work).Info("The volume is deleted, its PersistentVolume is left to the next process", "PV", klog.KRef("", name))
	}
	return nil
}

// finish removes the PersistentVolume with that name if its volume is deleted.
func (c *Controller) finish(ctx context.Context, name string) {
	if pv := c.cfg.Reader.Cache.PV(name); pv != nil && c.states.get(pv.UID).halfDone() {
		c.sync(ctx, name)
	}
}

// onPV queues a PersistentVolume of this driver that has to be deleted or whose finalizer has to be changed. In node deployment it skips
// volumes of other nodes.
func (c *Controller) onPV(old, now *corev1.PersistentVolume) {
	if now == nil {
		c.forget(old)
		c.queueSharing(old)
		return
	}
	if now.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain {
		c.queueSharing(now)
	}
	if !c.settings.OursPV(now) {
		return
	}
	elsewhere := now.Spec.CSI != nil && c.cfg.Reader.OnOtherNode(now)
	resync := old == now // must not shorten a delay
	if volume.ShouldDelete(now) && !elsewhere && (!resync || !c.states.get(now.UID).backingOff) {
		c.queue.Add(now.Name)
	}
	if volume.NeededFinalizerChange(now) != volume.KeepFinalizer {
		c.finalizers.Add(now.Name)
	}
}

// queueSharing queues the released PersistentVolumes that have the volume of pv, and so wait for it. After their backoff
// a pv that retains the volume might be gone already.
func (c *Controller) queueSharing(pv *corev1.PersistentVolume) {
	for _, other := range c.cfg.Reader.PVsByHandle(c.cfg.Reader.HandleOf(pv)) {
		if other.Name != pv.Name && volume.ShouldDelete(other) {
			c.queue.Add(other.Name)
		}
	}
}

// onAttachment queues the PersistentVolume of a deleted VolumeAttachment, if it is released.
func (c *Controller) onAttachment(old, now *storagev1.VolumeAttachment) {
	if now == nil && old.Spec.Source.PersistentVolumeName != nil {
		if pv := c.cfg.Reader.Cache.PV(*old.Spec.Source.PersistentVolumeName); pv != nil && volume.ShouldDelete(pv) {
			c.queue.Add(pv.Name)
		}
	}
}
