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

// Run deletes volumes until stop ends. Then it takes no new keys, and returns when running calls and half-done deletions have finished, or
// when work ends. It must be called once.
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
	stopped := make(chan struct{})
	go func() { workers.Wait(); close(stopped) }()
	loop.Finish(work, stopped, func() []loop.Task { return c.unfinished(work) })
	<-stopped
	for _, name := range c.states.where(state.halfDone) {
		klog.FromContext(work).Info("The volume is deleted, its PersistentVolume is left to the next process", "PV", klog.KRef("", name))
	}
	return nil
}

// unfinished returns a task for each half-done deletion. One that lacks a permission is left to the next process.
func (c *Controller) unfinished(work context.Context) []loop.Task {
	var tasks []loop.Task
	for _, name := range c.states.where(func(s state) bool { return s.halfDone() && !s.removalDenied }) {
		tasks = append(tasks, loop.Task{Key: name, Do: func() { c.sync(work, name) }})
	}
	return tasks
}

// onPV queues a PersistentVolume of this driver that has to be deleted or whose finalizer has to be changed. In node deployment it skips
// volumes of other nodes.
func (c *Controller) onPV(old, now *corev1.PersistentVolume) {
	switch {
	case now == nil:
		c.forget(old)
	case c.settings.OursPV(now):
		if volume.ShouldDelete(now) && (now.Spec.CSI == nil || !c.cfg.Reader.OnOtherNode(now)) {
			c.queue.Add(now.Name)
		}
		if volume.NeededFinalizerChange(now) != volume.KeepFinalizer {
			c.finalizers.Add(now.Name)
		}
	}
}

// onAttachment queues the PersistentVolume of a deleted VolumeAttachment.
func (c *Controller) onAttachment(old, now *storagev1.VolumeAttachment) {
	if now == nil && old.Spec.Source.PersistentVolumeName != nil {
		c.queue.Add(*old.Spec.Source.PersistentVolumeName)
	}
}
