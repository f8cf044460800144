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
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/infeasible"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/rebinder"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/sharing"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/sources"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/events"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/causes"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/optional"
	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

const (
	// saveWorkers, saveRetryStart and saveRetryMax configure the queue of unsaved PersistentVolumes.
	saveWorkers    = 4
	saveRetryStart = 5 * time.Millisecond
	saveRetryMax   = 30 * time.Second
)

// Controller creates volumes. Create it with New. Its unexported methods may be called concurrently for different
// claims, with the lock of the claim's volume.
type Controller struct {
	client     kubernetes.Interface
	reader     *lookup.Reader
	cache      lookup.Cache
	informers  Informers
	finalizers *cluster.PVFinalizers

	driver       VolumeDriver
	mayCall      func() error
	withMigrated func(ctx context.Context, migrated bool) context.Context
	translator   provisioning.Translator // nil if the driver replaces no in-tree plugin

	events      *events.Recorder
	leaseEvents record.EventRecorder
	pod         *corev1.ObjectReference // nil if it is not known
	observer    shared.Observer
	tracer      *trace.Tracer // nil without traces

	node      string             // empty in central mode
	ownership Ownership          // nil in central mode
	contender optional.Contender // ownership, if it is one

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
	claims     *loop.Loop[types.UID] // UIDs, because another claim may get the name of a deleted one
	unsaved    *loop.Loop[types.UID] // claims whose PersistentVolume is not saved
	saveLimit  saveLimit
	saveOrder  *saveOrder
	// busyWorkers limits the workers and the tasks of a stop together to Workers.
	busyWorkers *semaphore.Weighted

	states    *claimstate.Table
	failing   *failing
	givenBack givenBack

	// Each of these is a feature that leaves an ordinary claim alone; see the package comment.
	sharing       *sharing.Checker
	sources       *sources.Protector
	sourceLimiter *sources.Limiter
	rebinder      *rebinder.Rebinder
	pauses        *infeasible.Pauses
	causes        *causes.Waker

	operations       operationStore
	recording        bool // new operations get a Lease
	operationChanged []func(claim types.UID)
	calledAtStop     sync.Map // the claims without a record that have had their one call after the stop
}

// New returns a Controller for cfg, or an error if cfg is incomplete. It sends no request and registers no handler; Run
// does.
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
		client:       cfg.Reader.Client,
		reader:       cfg.Reader,
		cache:        cfg.Reader.Cache,
		informers:    cfg.Informers,
		finalizers:   cfg.Finalizers,
		driver:       cfg.Driver,
		mayCall:      cfg.MayCall,
		withMigrated: cfg.WithMigrated,
		translator:   cfg.Reader.Translator,
		events:       cfg.Events,
		leaseEvents:  cfg.LeaseEvents,
		pod:          cfg.Pod,
		observer:     cfg.Observer,
		tracer:       cfg.Tracer,
		node:         cfg.Reader.Node,
		ownership:    cfg.Ownership,
		workers:      cfg.Workers,
		retryStart:   cfg.RetryStart,
		retryMax:     cfg.RetryMax,
		locks:        cfg.Locks,
		deletions:    cmp.Or(cfg.Deletions, &deletions.Tracker{}),
		recording:    cfg.Operations != nil && !cfg.Operations.ReadOnly,
		settings:     settings,
		machine:      provisioning.Machine{Driver: settings.Driver, RetryMax: cfg.RetryMax, CreateTimeout: cfg.CreateTimeout},
		instance:     cfg.Reader.Instance(),
		busyWorkers:  semaphore.NewWeighted(int64(max(1, cfg.Workers))),
	}
	c.states = claimstate.New(func(claim types.UID) bool { return claimstate.IsBoundOrDeleted(c.informers.ClaimByUID(claim)) })
	c.failing = &failing{claim: c.informers.ClaimByUID, state: c.states.Get, byUID: map[types.UID]failure{}}
	c.contender, _ = cfg.Ownership.(optional.Contender)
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

func (c *Controller) newFeatures(cfg Config) (err error) {
	c.pauses = infeasible.New(cfg.Parts, c.states, c.claims)
	c.sharing = sharing.New(cfg.Parts, c.states, c.claims, c.deletions, c.machine)
	c.causes = causes.New(causes.Config{
		Reader:       cfg.Reader,
		Snapshots:    cmp.Or(cfg.SnapshotPolls, cfg.Reader.Snapshots),
		Client:       cfg.Background,
		Waits:        func(claim types.UID) bool { return !c.states.IsBoundOrDeleted(claim) },
		FailingSince: c.failing.since,
		Wake:         c.claims.Add,
	})

	waiting, _ := cfg.Informers.(rebinder.WaitingClaims)
	c.rebinder = rebinder.New(cfg.Parts, waiting, c.states, c.claims, rebinder.Metrics{
		Results:       c.metrics.rebinds,
		AttemptFailed: c.attemptFailed,
		ForgetFailure: c.failing.remove,
	})

	if c.sources, err = sources.NewProtector(cfg.Parts, cfg.Informers, c.states); err != nil {
		return err
	}
	c.sourceLimiter, err = sources.NewLimiter(cfg.Parts, cfg.MaxPerSource, c.claims)
	return err
}

func (c *Controller) newQueues(cfg Config) error {
	waited, err := c.metrics.labels.QueueTime(cfg.Registerer, "claims")
	if err != nil {
		return err
	}
	c.claims, err = loop.New(loop.Config[types.UID]{
		Name: "claims", Workers: cfg.Workers, Gate: cfg.Gate, RetryStart: cfg.RetryStart, RetryMax: cfg.RetryMax,
		Flow: c.flowOf, Waited: waited,
	})
	if err != nil {
		return err
	}
	if driver, ok := cfg.Driver.(optional.Reconnector); ok {
		driver.OnReconnect(c.claims.DriverReconnected)
	}

	// This queue lacks cfg.Gate, so that PVs are still saved without the driver or the leader lease. It
	// can reach DeleteVolume in cleanUpUnsaved. The connection itself holds that call back while the
	// lease is overdue (driver.Config.AwaitCall), and deleteUnused then repeats its checks.
	c.saveLimit = newSaveLimit()
	c.saveOrder = newSaveOrder()
	c.unsaved, err = loop.New(loop.Config[types.UID]{
		Name:       "unsavedpvs",
		Workers:    saveWorkers,
		Gate:       c.saveLimit.wait,
		RetryStart: saveRetryStart,
		RetryMax:   saveRetryMax,
		Flow:       c.unsavedFlowOf,
	})
	return err
}

// flowOf returns the flow of a claim in the fair queue. Orphaned operations are background work.
func (c *Controller) flowOf(uid types.UID) loop.Flow {
	claim := c.informers.ClaimByUID(uid)
	background := claimstate.IsBoundOrDeleted(claim)
	if op, found := c.states.Recovered.Get(uid); found {
		return loop.Flow{Class: op.Class.Name, Namespace: op.Claim.Namespace, Background: background}
	}
	if claim = cmp.Or(claim, provisioning.ClaimOf(c.states.Get(uid))); claim == nil {
		return loop.Flow{Background: true}
	}
	return loop.Flow{Class: volume.ClassName(claim), Namespace: claim.Namespace, Background: background}
}

// flushTimeout limits the time for removing ended operations from their Leases during a stop. The next process resumes
// those that remain, and finds their PersistentVolumes.
const flushTimeout = 2 * time.Second

// Run creates volumes until stop ends. Then it takes no new keys, and returns when each operation has finished or is
// recorded for the next process, or when work ends. It must be called once.
func (c *Controller) Run(stop, work context.Context) error {
	c.deletions.Start()
	if err := c.listen(stop); err != nil {
		return fmt.Errorf("provisioner: %w", err)
	}
	klog.FromContext(stop).Info("Provisioning", "driver", c.settings.Driver, "workers", c.workers) // check --serving looks for this line

	storing, stopStore := context.WithCancel(work)
	var store sync.WaitGroup
	store.Go(func() { c.operations.Run(storing) })

	var workers sync.WaitGroup
	workers.Go(func() {
		c.finalizers.Ask(stop) // before the first PersistentVolume is created, and while the store reads the Leases
		c.awaitRecovered(stop)
		c.claims.Run(stop, work, c.syncClaim)
	})
	workers.Go(func() { c.unsaved.Run(stop, work, c.syncUnsaved) })
	workers.Go(func() { c.sources.Run(stop, work) })
	workers.Go(func() { c.causes.Run(stop) })

	<-stop.Done()
	c.sourceLimiter.Drain()
	stopped := make(chan struct{})
	go func() { workers.Wait(); close(stopped) }()
	loop.Finish(work, stopped, c.unfinished(work))
	<-stopped

	c.events.Stop()
	c.operations.Release()
	flushing, cancel := context.WithTimeout(work, flushTimeout)
	defer cancel()
	c.operations.Flush(flushing)
	stopStore()
	store.Wait()
	c.reportUnfinished(work)
	return nil
}
