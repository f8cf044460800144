package deleter

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// finalizerWorkers is the number of workers that change finalizers of existing PersistentVolumes.
const finalizerWorkers = 2

// VolumeDriver deletes volumes. A call has its own deadline and returns the driver's error unchanged.
type VolumeDriver interface {
	DeleteVolume(ctx context.Context, req *csi.DeleteVolumeRequest) error
}

// Informers register event handlers. A handler is also called for each object that exists when it is registered.
type Informers interface {
	OnPV(cluster.Handler[*corev1.PersistentVolume]) (synced func() bool, err error)
	OnClass(cluster.Handler[*storagev1.StorageClass]) (synced func() bool, err error)
	OnAttachment(cluster.Handler[*storagev1.VolumeAttachment]) (synced func() bool, err error)
}

// Creations is the state of the controller that creates volumes. Its methods may be called concurrently.
type Creations interface {
	// PVExists is called before a PersistentVolume is deleted. The caller holds the lock of its volume.
	PVExists(ctx context.Context, pv *corev1.PersistentVolume)
	// UnsavedPV returns the name of a PersistentVolume of another claim that is about to be created for the volume with the handle; "" if
	// there is none.
	UnsavedPV(handle string, claim types.UID) string
	// OperationEnded reports whether no Lease records the operation that created the volume of the claim. If it returns false, the
	// functions of OnOperationChange are called when that may have changed.
	OperationEnded(claim types.UID) bool
	OnOperationChange(changed func(claim types.UID))
}

// Config describes a Controller. All fields are required.
type Config struct {
	*shared.Parts
	Informers Informers
	Driver    VolumeDriver
	Creations Creations
	// Workers is the number of PersistentVolumes that are processed concurrently (--delete-threads). Zero disables deletion.
	Workers int
}

// Controller deletes volumes. Create it with New.
type Controller struct {
	cfg      Config
	settings provisioning.Settings
	metrics  *metrics
	states   states
	queue    *loop.Loop[string] // names of PersistentVolumes to delete
	// finalizers has the names of PersistentVolumes whose finalizer has to be added or removed. It has its own workers and client, so that
	// it does not delay deletions.
	finalizers *loop.Loop[string]
}

// New returns a Controller for cfg, or an error if cfg is incomplete. It sends no request and registers no handler; Run does.
func New(cfg Config) (*Controller, error) {
	if err := shared.CheckRequired(map[string]bool{
		"Parts": cfg.Parts == nil, "Informers": cfg.Informers == nil, "Driver": cfg.Driver == nil, "Creations": cfg.Creations == nil,
	}); err != nil {
		return nil, fmt.Errorf("deleter: %w", err)
	}
	c := &Controller{cfg: cfg, settings: cfg.Reader.Settings}
	var errs [3]error
	c.metrics, errs[0] = newMetrics(cfg.Registerer, cfg.Reader.Cache.Class)
	c.queue, errs[1] = loop.New(loop.Config[string]{
		Name: "volumes", Workers: cfg.Workers, Gate: cfg.Gate, RetryStart: cfg.RetryStart, RetryMax: cfg.RetryMax,
	})
	c.finalizers, errs[2] = loop.New(loop.Config[string]{
		Name: "pvfinalizers", Workers: finalizerWorkers, RetryStart: cfg.RetryStart, RetryMax: cfg.RetryMax,
	})
	if err := errors.Join(errs[:]...); err != nil {
		return nil, fmt.Errorf("deleter: %w", err)
	}
	cfg.Creations.OnOperationChange(func(claim types.UID) {
		for _, name := range c.states.where(func(s state) bool { return s.awaitedClaim == claim }) {
			c.queue.Add(name)
		}
	})
	return c, nil
}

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

// forget drops all state of a deleted PersistentVolume.
func (c *Controller) forget(pv *corev1.PersistentVolume) {
	c.queue.Forget(pv.Name)
	c.finalizers.Forget(pv.Name)
	c.cfg.Events.Forget(pv.UID)
	c.states.forget(pv.UID)
}

// forgetDeleted calls forget if the cache does not have pv any more: its delete event may have come while a worker was updating its state.
func (c *Controller) forgetDeleted(pv *corev1.PersistentVolume) {
	if c.cfg.Reader.CachedPV(pv) == nil {
		c.forget(pv)
	}
}

// Len returns the number of PersistentVolumes that have a state.
func (c *Controller) Len() int { return len(c.states.where(func(state) bool { return true })) }
