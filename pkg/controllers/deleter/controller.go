package deleter

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/deleter/internal/protector"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/deleter/internal/sharedread"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/process/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// Controller deletes the volume of a released PersistentVolume (PV) whose reclaim policy is Delete,
// and then the PV. Package deleteguard may postpone that, or keep the volume. Create it with New.
type Controller struct {
	reader       *lookup.Reader
	cache        lookup.Cache
	settings     provisioning.Settings
	client       kubernetes.Interface
	informers    Informers
	pvAccess     *cluster.Access
	pvFinalizers *cluster.PVFinalizers

	provisioner Provisioner
	// protector maintains the finalizer and the delete delay of PVs.
	protector *protector.Protector

	driver       VolumeDriver
	withMigrated func(ctx context.Context, migrated bool) context.Context
	locks        *loop.Locks
	// deletions tells the provisioner which volumes the driver may be deleting.
	deletions  *deletions.Tracker
	workers    int
	retryStart time.Duration
	retryMax   time.Duration

	events   *events.Recorder
	observer shared.Observer
	tracer   *trace.Tracer
	metrics  *metrics

	// startedAt is when Run began.
	startedAt time.Time
	// caughtUpAtStart reports that the PV cache had caught up with the API server when Run began.
	caughtUpAtStart bool
	// lastTwin is the PV that hasTwin has found last. Only the handler of PV events uses it.
	lastTwin string

	// claimReads lets workers share a GET of a PVC, keyed by its namespace and name.
	claimReads sharedread.Group[*corev1.PersistentVolumeClaim]

	states *states
	// unprotected tracks the PVs that could vanish before their volume, because they lack the finalizer.
	unprotected *unprotectedPVs
	// holders speeds up the guards when many PVs have the same data.
	holders deleteguard.Holders
	// queue holds the names of the PVs to delete.
	queue *loop.Loop[string]
}

// New returns a Controller, or an error if cfg is incomplete. Only Run sends requests and registers
// event handlers with the informers.
func New(cfg Config) (*Controller, error) {
	if err := shared.CheckRequired(map[string]bool{
		"Parts": cfg.Parts == nil, "Informers": cfg.Informers == nil, "Driver": cfg.Driver == nil,
		"Provisioner": cfg.Provisioner == nil,
	}); err != nil {
		return nil, fmt.Errorf("deleter: %w", err)
	}

	c := &Controller{
		reader:       cfg.Reader,
		cache:        cfg.Reader.Cache,
		settings:     cfg.Reader.Settings,
		client:       cfg.Reader.Client,
		pvFinalizers: cfg.Finalizers,
		provisioner:  cfg.Provisioner,
		events:       cfg.Events,
		states:       newStates(),
		unprotected:  newUnprotectedPVs(),
		informers:    cfg.Informers,
		pvAccess:     cfg.PVAccess,
		driver:       cfg.Driver,
		withMigrated: cfg.WithMigrated,
		locks:        cfg.Locks,
		observer:     cfg.Observer,
		tracer:       cfg.Tracer,
		deletions:    cfg.Deletions,
		workers:      cfg.Workers,
		retryStart:   cfg.RetryStart,
		retryMax:     max(cfg.RetryMax, cfg.RetryStart),
	}

	var errProtector, errMetrics, errQueue error
	c.protector, errProtector = protector.New(protector.Config{
		Parts:       cfg.Parts,
		Provisioner: c.provisioner,
		Undeleted:   c.states.undeleted,
		IsErased:    c.deletions.HasErased,
		Pod:         cfg.Pod,
	})
	c.metrics, errMetrics = newMetrics(cfg.Registerer, c.cache.Class, c.classesOf, c.protector.CountPolled)
	if err := errors.Join(errProtector, errMetrics); err != nil {
		return nil, fmt.Errorf("deleter: %w", err)
	}

	observeQueueTime, errQueueTime := c.metrics.labels.QueueTime(cfg.Registerer, "volumes")
	c.queue, errQueue = loop.New(loop.Config[string]{
		Name: "volumes", Workers: cfg.Workers, Gate: c.afterRecords(cfg.Gate),
		RetryStart: cfg.RetryStart, RetryMax: cfg.RetryMax, Flow: c.flowOf, Waited: observeQueueTime,
	})
	if err := errors.Join(errQueueTime, errQueue); err != nil {
		return nil, fmt.Errorf("deleter: %w", err)
	}

	cfg.Driver.OnReconnect(c.queue.DriverReconnected)
	c.provisioner.OnOperationChange(c.queueWaitingFor)
	c.deletions.OnAwaited(c.queue.Add)
	return c, nil
}

// Run deletes volumes until stopCtx is canceled. It then starts no new deletion, and tries once more
// to remove the PVs of deleted volumes. It returns when the running calls have finished or workCtx
// is canceled. It must be called only once.
func (c *Controller) Run(stopCtx, workCtx context.Context) error {
	c.deletions.Start()
	c.startedAt = time.Now()
	c.caughtUpAtStart = c.cache.CaughtUp(cluster.PVs)

	_, errAttachment := c.informers.OnAttachment(c.onAttachment)
	_, errPV := c.informers.OnPV(c.onPV)
	// watchClasses stores state for PVs, so it must follow OnPV, whose handler frees that state.
	errClass := c.watchClasses(stopCtx)
	_, errClaim := c.informers.OnClaimChange(c.onClaim)
	if err := errors.Join(errClass, errAttachment, errPV, errClaim); err != nil {
		return fmt.Errorf("deleter: %w", err)
	}

	var workers sync.WaitGroup
	workers.Go(func() { c.queue.Run(stopCtx, workCtx, c.sync) })
	workers.Go(func() { c.protector.Run(stopCtx) })
	workers.Go(func() { c.pvFinalizers.Run(stopCtx, c.retryDenied) })

	<-stopCtx.Done()
	c.finishRemovals(workCtx)
	workers.Wait()
	for _, name := range c.unprotected.vanishedNames() { // No later process would know of these PVs.
		c.reportVanished(workCtx, name)
	}
	c.logUnfinished(workCtx)
	return nil
}

// afterRecords returns a gate that blocks the queue until the provisioner has read the Leases in
// which earlier processes recorded their CreateVolume calls. The driver may still be creating or
// cloning a volume for one of those calls. If the read keeps failing, the provisioner logs that and
// gives up. Either way, the gate then calls nextGate, which may be nil.
func (c *Controller) afterRecords(nextGate func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		c.provisioner.AwaitRecords(ctx)
		if nextGate == nil || ctx.Err() != nil {
			return ctx.Err()
		}
		return nextGate(ctx)
	}
}

// flowOf returns the class and namespace of a PV, by which the queue shares its workers fairly.
func (c *Controller) flowOf(name string) loop.Flow {
	pv := c.cache.PV(name)
	if pv == nil || pv.Spec.ClaimRef == nil {
		return loop.Flow{}
	}
	return loop.Flow{Class: pv.Spec.StorageClassName, Namespace: pv.Spec.ClaimRef.Namespace}
}

func (c *Controller) forget(pv *corev1.PersistentVolume) {
	c.queue.Forget(pv.Name)
	c.protector.Forget(pv)
	c.states.forget(pv.UID)
	c.deletions.Forget(pv.UID)
}

// forgetIfDeleted calls forget if pv has left the cache. Its delete event may have arrived while a
// worker was updating its state.
func (c *Controller) forgetIfDeleted(pv *corev1.PersistentVolume) {
	if c.reader.CachedPV(pv) == nil {
		c.forget(pv)
	}
}

// Len returns the number of PVs about which the controller remembers something.
func (c *Controller) Len() int {
	names := slices.Concat(c.states.where(func(state) bool { return true }), c.protector.Remembered())
	slices.Sort(names)
	return len(slices.Compact(names))
}
