package provisioner

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"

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
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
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
	saveLimit  saveLimit             // the only Gate of unsaved, which needs neither the driver nor the leader lease
	saveOrder  *saveOrder
	// busyWorkers limits the workers and the tasks of a stop together to Workers.
	busyWorkers *semaphore.Weighted

	states    *claimstate.Table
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
	c.states = claimstate.New(func(claim types.UID) bool { return provisioning.IsOrphaned(c.informers.ClaimByUID(claim)) })
	c.contender, _ = cfg.Ownership.(optional.Contender)
	if c.metrics, err = newMetrics(cfg, c.states); err != nil {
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
		Reader:    cfg.Reader,
		Snapshots: cmp.Or(cfg.SnapshotPolls, cfg.Reader.Snapshots),
		Client:    cfg.Background,
		Waits:     func(claim types.UID) bool { return !c.states.IsBoundOrDeleted(claim) },
		Wake:      c.claims.Add,
	})

	waiting, _ := cfg.Informers.(rebinder.WaitingClaims)
	c.rebinder = rebinder.New(cfg.Parts, waiting, c.states, c.claims, rebinder.Metrics{
		Results:       c.metrics.rebinds,
		AttemptFailed: c.metrics.attemptFailed,
		ForgetFailure: c.metrics.failing.remove,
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
	background := provisioning.IsOrphaned(claim)
	if op, found := c.states.Recovered.Get(uid); found {
		return loop.Flow{Class: op.Class.Name, Namespace: op.Claim.Namespace, Background: background}
	}
	if claim = cmp.Or(claim, provisioning.ClaimOf(c.states.Get(uid))); claim == nil {
		return loop.Flow{Background: true}
	}
	return loop.Flow{Class: volume.ClassName(claim), Namespace: claim.Namespace, Background: background}
}

// ForSource reports whether this process has an outstanding operation that creates a volume from the source with that
// source.Key, even if its claim is deleted. It returns true until the operations of earlier processes are read. Safe
// for concurrent use.
func (c *Controller) ForSource(key string) bool {
	return !c.operations.IsReady() || c.states.Recovered.FromSource(key) || c.states.HasSource(key)
}

// OperationEnded reports whether no Lease records the operation that created the volume of the claim. Until then the
// volume must not be deleted, since a later process would create it again. It also returns true when waiting for the
// API server is given up. If it returns false, the functions of OnOperationChange are called when that may have
// changed. Safe for concurrent use.
func (c *Controller) OperationEnded(claim types.UID) bool { return c.operations.Ended(claim) }

// VolumeEnded is OperationEnded for the operation of the claim that has this volume name. An orphaned one does not hold
// back the PersistentVolume that its claim was bound to.
func (c *Controller) VolumeEnded(claim types.UID, volumeName string) bool {
	return c.operations.VolumeEnded(claim, volumeName)
}

// Retain must return nil before a PersistentVolume that was changed to Retain loses its finalizer; see
// operations.Store.Retain. Safe for concurrent use.
func (c *Controller) Retain(pv *corev1.PersistentVolume) error {
	c.endForeignRecords(pv)
	return c.operations.Retain(pv.Name)
}

// OnOperationChange registers a function that is called when the operation of a claim may have ended. It must be called
// before Run.
func (c *Controller) OnOperationChange(changed func(claim types.UID)) {
	c.operationChanged = append(c.operationChanged, changed)
}

// operationListener queues claims when their operations change.
type operationListener struct{ c *Controller }

// Changed implements operations.Listener.
func (l operationListener) Changed(claim types.UID) {
	l.c.claims.Add(claim)
	for _, changed := range l.c.operationChanged {
		changed(claim)
	}
}

// Recovered implements operations.Listener.
func (l operationListener) Recovered(op operations.Operation) {
	l.c.states.Recovered.Put(op)
	l.c.sourceLimiter.MarkBusy(op.Plan().Claim)
	l.c.claims.Add(op.Claim.UID)
}

// Reported implements operations.Listener.
func (l operationListener) Reported(lease *coordinationv1.Lease, reason error) {
	l.c.leaseEvents.Eventf(lease, corev1.EventTypeWarning, "OperationNotReplayed",
		"Driver %s does not continue the CreateVolume operation in this Lease: %v. "+
			"A Lease that was restored from a backup may describe another cluster's volume. Look for its volume in the storage system, "+
			"and delete it unless a PersistentVolume has it or somebody needs its data. Then delete the Lease", l.c.settings.Driver, reason)
}

// Waiting returns the claims that need a volume now, the oldest first. In node deployment it returns only those for
// which this node is selected. Safe for concurrent use.
func (c *Controller) Waiting() []*corev1.PersistentVolumeClaim {
	var waiting []*corev1.PersistentVolumeClaim
	for _, claim := range c.informers.UnboundClaims() {
		if c.needsVolume(claim) && (c.node == "" || claim.Annotations[wellknown.AnnSelectedNode] == c.node) {
			waiting = append(waiting, claim)
		}
	}
	return waiting
}

func (c *Controller) needsVolume(claim *corev1.PersistentVolumeClaim) bool {
	return c.settings.Need(provisioning.Candidate{
		Claim: claim, Class: c.cache.Class(volume.ClassName(claim)), ExistingPV: c.reader.ExistingPV(claim),
	}).Need == provisioning.NewVolume
}

// Progress returns the claim with that UID if it still needs a volume or has an outstanding one, otherwise nil. calling
// reports whether a CreateVolume call is running. Safe for concurrent use.
func (c *Controller) Progress(uid types.UID) (claim *corev1.PersistentVolumeClaim, calling bool) {
	claim = c.informers.ClaimByUID(uid)
	state := c.states.Get(uid)
	if claim == nil || (!provisioning.Outstanding(state) && !c.needsVolume(claim)) {
		return nil, false
	}
	_, calling = state.(provisioning.Creating)
	return claim, calling
}

// UpcomingVolumes returns the volumes of other claims that are about to get a PersistentVolume, or whose
// PersistentVolume the cache does not have yet, and that may have the data of v. Call it before the cache is read.
// Safe for concurrent use.
func (c *Controller) UpcomingVolumes(v provisioning.Volume, claim types.UID) []provisioning.Volume {
	return c.sharing.Upcoming(v, claim)
}

// UnsavedPV returns the name of a PersistentVolume of another claim that is about to be created for the volume with the
// handle; "" if there is none. Safe for concurrent use.
func (c *Controller) UnsavedPV(handle string, claim types.UID) string {
	if upcoming := c.UpcomingVolumes(provisioning.Volume{Handle: handle}, claim); len(upcoming) > 0 {
		return upcoming[0].Name
	}
	return ""
}

// Circumstances returns what this controller knows about a pending claim that may get an earlier volume. It sends no
// request. Safe for concurrent use.
func (c *Controller) Circumstances(claim types.UID) rebind.Circumstances {
	return c.rebinder.Circumstances(claim)
}
