package provisioner

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/history"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodelabel"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/causes"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/infeasible"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/rebinder"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/sharing"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/sources"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/process/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

const (
	// saveWorkers, saveRetryStart and saveRetryMax configure the queue of unsaved PersistentVolumes.
	saveWorkers    = 4
	saveRetryStart = 5 * time.Millisecond
	saveRetryMax   = 30 * time.Second
)

// Controller creates a volume and a PersistentVolume for each claim that needs them. Create it with
// New. Its workers process different claims concurrently, each under the lock of its claim's volume.
type Controller struct {
	client     kubernetes.Interface
	reader     *lookup.Reader
	cache      lookup.Cache
	informers  Informers
	finalizers *cluster.PVFinalizers

	driver       VolumeDriver
	mayCall      func() error
	withMigrated func(ctx context.Context, migrated bool) context.Context
	// translator is nil if the driver replaces no in-tree plugin.
	translator provisioning.Translator

	events      *events.Recorder
	leaseEvents record.EventRecorder
	// pod is the sidecar's own pod, or nil if that is unknown.
	pod      *corev1.ObjectReference
	observer shared.Observer
	// tracer is nil if tracing is disabled.
	tracer *trace.Tracer

	// The next three fields are set only if the sidecar runs on every node (--node-deployment).
	node      string
	ownership Ownership
	// labeler may be nil.
	labeler *nodelabel.Labeler

	settings provisioning.Settings
	instance provisioning.Instance
	machine  provisioning.Machine
	encoder  topology.Encoder
	metrics  *metrics

	workers    int
	retryStart time.Duration
	retryMax   time.Duration
	locks      *loop.Locks
	deletions  *deletions.Tracker

	// claimQueue is the main workqueue. Its keys are UIDs, because a new claim may reuse a name.
	claimQueue *loop.Loop[types.UID]
	// saveQueue has the claims whose PersistentVolume couldn't be saved yet. saveLimit and
	// saveOrder control the rate and the order of their retries.
	saveQueue *loop.Loop[types.UID]
	saveLimit saveLimit
	saveOrder *saveOrder
	// busyWorkers limits the workers and the shutdown tasks together to Config.Workers.
	busyWorkers *semaphore.Weighted

	states       *claimstate.Table
	failing      *failing
	removedNodes removedNodes

	// These features don't affect an ordinary claim. The package comment says what each is for.
	sharing       *sharing.Checker
	sources       *sources.Protector
	sourceLimiter *sources.Limiter
	rebinder      *rebinder.Rebinder
	pauses        *infeasible.Pauses
	causes        *causes.Waker

	// operations records unfinished CreateVolume operations in Leases, so that they survive a crash.
	operations *operations.Store
	// history tells whether the record of an earlier process is outdated.
	history *history.Inquirer
	// writesRecords reports whether new operations get a Lease.
	writesRecords bool
	// recordWaits has a context.CancelFunc for the UID of each claim that waits for its first record.
	recordWaits sync.Map
	// apiProbe delays a first call without a record while the API server doesn't serve this process.
	apiProbe *apiProbe
	// operationChanged holds the callbacks that were registered with OnOperationChange.
	operationChanged []func(claim types.UID)
	// During a shutdown, an operation without a Lease may make one last CreateVolume call.
	// calledAtStop has the UIDs of the claims that have made this call.
	calledAtStop sync.Map
}

// New returns a Controller for cfg, or an error if cfg is incomplete. It neither sends requests nor
// registers informer handlers, which is left to Run.
func New(cfg Config) (*Controller, error) {
	c, err := newController(cfg)
	if err != nil {
		return nil, fmt.Errorf("provisioner: %w", err)
	}
	return c, nil
}

func newController(cfg Config) (c *Controller, err error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}

	settings := cfg.Reader.Settings
	c = &Controller{
		client:        cfg.Reader.Client,
		reader:        cfg.Reader,
		cache:         cfg.Reader.Cache,
		informers:     cfg.Informers,
		finalizers:    cfg.Finalizers,
		driver:        cfg.Driver,
		mayCall:       cfg.MayCall,
		withMigrated:  cfg.WithMigrated,
		translator:    cfg.Reader.Translator,
		events:        cfg.Events,
		leaseEvents:   cfg.LeaseEvents,
		pod:           cfg.Pod,
		observer:      cfg.Observer,
		tracer:        cfg.Tracer,
		node:          cfg.Reader.Node,
		ownership:     cfg.Ownership,
		labeler:       cfg.Labeler,
		workers:       cfg.Workers,
		retryStart:    cfg.RetryStart,
		retryMax:      cfg.RetryMax,
		locks:         cfg.Locks,
		deletions:     cfg.Deletions,
		history:       cfg.History,
		writesRecords: !cfg.Operations.ReadOnly,
		apiProbe:      newAPIProbe(cfg.Reader.Probe),
		settings:      settings,
		machine: provisioning.Machine{
			Driver:        settings.Driver,
			RetryMax:      cfg.RetryMax,
			CreateTimeout: cfg.CreateTimeout,
		},
		instance:    cfg.Reader.Instance(),
		busyWorkers: semaphore.NewWeighted(int64(max(1, cfg.Workers))),
	}

	c.states = claimstate.New(func(claim types.UID) bool {
		return claimstate.IsBoundOrDeleted(c.informers.ClaimByUID(claim))
	})
	c.failing = &failing{claim: c.informers.ClaimByUID, state: c.states.Get, byUID: map[types.UID]failure{}}

	if c.metrics, err = newMetrics(cfg, c.states, c.failing); err != nil {
		return nil, err
	}
	if err := c.newQueues(cfg); err != nil {
		return nil, err
	}
	if c.operations, err = newOperationStore(cfg, operationListener{c}); err != nil {
		return nil, err
	}
	return c, c.newFeatures(cfg)
}

// newOperationStore returns a store that notifies the listener of changes, and registers its metrics.
func newOperationStore(cfg Config, listener operations.Listener) (*operations.Store, error) {
	storeConfig := *cfg.Operations
	storeConfig.Listener = listener
	store, err := operations.New(storeConfig)
	if err != nil {
		return nil, err
	}

	if cfg.Registerer != nil {
		if err := store.Register(cfg.Registerer); err != nil {
			return nil, fmt.Errorf("register metrics of operations: %w", err)
		}
	}
	return store, nil
}

func (c *Controller) newFeatures(cfg Config) (err error) {
	c.pauses = infeasible.New(cfg.Parts, c.states, c.claimQueue)
	c.sharing = sharing.New(cfg.Parts, c.states, c.claimQueue, c.deletions, c.machine)
	c.causes = causes.New(causes.Config{
		Reader:       cfg.Reader,
		Snapshots:    cfg.SnapshotPolls,
		Client:       cfg.Background,
		Waits:        func(claim types.UID) bool { return !c.states.IsBoundOrDeleted(claim) },
		FailingSince: c.failing.since,
		Wake:         c.claimQueue.Add,
	})

	c.rebinder = rebinder.New(cfg.Parts, cfg.Informers, c.states, c.claimQueue, rebinder.Metrics{
		Results:       c.metrics.rebinds,
		AttemptFailed: c.attemptFailed,
		ForgetFailure: c.failing.remove,
	})

	if c.sources, err = sources.NewProtector(cfg.Parts, cfg.Informers, c.states); err != nil {
		return err
	}
	c.sourceLimiter, err = sources.NewLimiter(cfg.Parts, cfg.MaxPerSource, c.claimQueue)
	return err
}

func (c *Controller) newQueues(cfg Config) error {
	queueTime, err := c.metrics.labels.QueueTime(cfg.Registerer, "claims")
	if err != nil {
		return err
	}
	c.claimQueue, err = loop.New(loop.Config[types.UID]{
		Name:       "claims",
		Workers:    cfg.Workers,
		Gate:       cfg.Gate,
		RetryStart: cfg.RetryStart,
		RetryMax:   cfg.RetryMax,
		Flow:       c.flowOf,
		Waited:     queueTime,
	})
	if err != nil {
		return err
	}
	cfg.Driver.OnReconnect(c.claimQueue.DriverReconnected)

	// The queue of unsaved PVs doesn't use cfg.Gate, so PVs are saved even without the driver or
	// the leader lease. Its workers can also call DeleteVolume, in cleanUpUnsaved. That is safe,
	// because the connection delays the call while the lease is overdue (driver.Config.AwaitCall),
	// and deleteUnused then repeats its checks.
	c.saveLimit = newSaveLimit()
	c.saveOrder = newSaveOrder()
	c.saveQueue, err = loop.New(loop.Config[types.UID]{
		Name:       "unsavedpvs",
		Workers:    saveWorkers,
		Gate:       c.saveLimit.wait,
		RetryStart: saveRetryStart,
		RetryMax:   saveRetryMax,
		Flow:       c.unsavedFlowOf,
	})
	return err
}

// flowOf returns the class and namespace under which a claim takes turns in the workqueue. A claim
// that is bound or deleted isn't waiting for a volume, so it is background work.
func (c *Controller) flowOf(uid types.UID) loop.Flow {
	claim := c.informers.ClaimByUID(uid)
	isBackground := claimstate.IsBoundOrDeleted(claim)

	if op, found := c.states.Recovered.Get(uid); found {
		return loop.Flow{Class: op.Class.Name, Namespace: op.Claim.Namespace, Background: isBackground}
	}
	// If the claim is gone from the cache, its provisioning state may still have a copy.
	if claim = cmp.Or(claim, provisioning.ClaimOf(c.states.Get(uid))); claim == nil {
		return loop.Flow{Background: true}
	}
	return loop.Flow{Class: volume.ClassName(claim), Namespace: claim.Namespace, Background: isBackground}
}

// flushTimeout limits how long a shutdown spends on removing finished operations from their Leases.
// If an operation stays in its Lease, the next process resumes it and finds its PersistentVolume.
const flushTimeout = 2 * time.Second

// Run creates volumes until stopCtx is canceled, and then takes no more claims from the queues. It
// returns when each operation has finished or is recorded for the next process, or when workCtx is
// canceled. Run must be called only once.
func (c *Controller) Run(stopCtx, workCtx context.Context) error {
	c.deletions.Start()
	if err := c.listen(stopCtx); err != nil {
		return fmt.Errorf("provisioner: %w", err)
	}

	// The command "check --serving" looks for this log line.
	klog.FromContext(stopCtx).Info("Provisioning", "driver", c.settings.Driver, "workers", c.workers)

	storeCtx, stopStore := context.WithCancel(workCtx)
	var storeRunner sync.WaitGroup
	storeRunner.Go(func() { c.operations.Run(storeCtx) })

	var workers sync.WaitGroup
	workers.Go(func() {
		// Review the permission to change finalizers before the first PersistentVolume is created.
		// The store reads the Leases in the meantime.
		c.finalizers.Ask(stopCtx)
		c.awaitRecovered(stopCtx)
		c.claimQueue.Run(stopCtx, workCtx, c.syncClaim)
	})
	workers.Go(func() { c.saveQueue.Run(stopCtx, workCtx, c.syncUnsaved) })
	workers.Go(func() { c.sources.Run(stopCtx, workCtx) })
	workers.Go(func() { c.causes.Run(stopCtx) })
	workers.Go(func() { c.apiProbe.run(stopCtx) })

	// At shutdown, finish the operations that shouldn't be left to the next process.
	<-stopCtx.Done()
	c.sourceLimiter.Drain()
	workersDone := make(chan struct{})
	go func() { workers.Wait(); close(workersDone) }()
	loop.Finish(workCtx, workersDone, c.shutdownTasks(workCtx))
	<-workersDone

	c.events.Stop()
	c.operations.Release() // The next process can then adopt the Leases immediately.
	flushCtx, cancel := context.WithTimeout(workCtx, flushTimeout)
	defer cancel()
	c.operations.Flush(flushCtx)
	stopStore()
	storeRunner.Wait()
	c.reportUnfinished(workCtx)
	return nil
}
