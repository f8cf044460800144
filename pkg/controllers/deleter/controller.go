package deleter

import (
	"context"
	"errors"
	"fmt"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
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
	var err error
	if c.metrics, err = newMetrics(cfg.Registerer, cfg.Reader.Cache.Class); err != nil {
		return nil, fmt.Errorf("deleter: %w", err)
	}
	waited, errWaited := c.metrics.labels.QueueTime(cfg.Registerer, "volumes")
	var errQueue, errFinalizers error
	c.queue, errQueue = loop.New(loop.Config[string]{
		Name: "volumes", Workers: cfg.Workers, Gate: cfg.Gate, RetryStart: cfg.RetryStart, RetryMax: cfg.RetryMax,
		Flow: c.flowOf, Waited: waited,
	})
	c.finalizers, errFinalizers = loop.New(loop.Config[string]{
		Name: "pvfinalizers", Workers: finalizerWorkers, RetryStart: cfg.RetryStart, RetryMax: cfg.RetryMax,
	})
	if err := errors.Join(errWaited, errQueue, errFinalizers); err != nil {
		return nil, fmt.Errorf("deleter: %w", err)
	}
	cfg.Creations.OnOperationChange(func(claim types.UID) {
		for _, name := range c.states.where(func(s state) bool { return s.awaitedClaim == claim }) {
			c.queue.Add(name)
		}
	})
	return c, nil
}

// flowOf returns the place of a PersistentVolume in the fair queue.
func (c *Controller) flowOf(name string) loop.Flow {
	pv := c.cfg.Reader.Cache.PV(name)
	if pv == nil || pv.Spec.ClaimRef == nil {
		return loop.Flow{}
	}
	return loop.Flow{Class: pv.Spec.StorageClassName, Namespace: pv.Spec.ClaimRef.Namespace}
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
