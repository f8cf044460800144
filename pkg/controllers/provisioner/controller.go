package provisioner

import (
	"context"
	"errors"
	"fmt"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
)

const (
	// saveWorkers, saveRetryStart and saveRetryMax configure the queue of unsaved PersistentVolumes.
	saveWorkers    = 4
	saveRetryStart = 5 * time.Millisecond
	saveRetryMax   = 30 * time.Second
	// readyTimeout limits the wait for the operations of earlier processes to be read. After that, an event on the claim says why its
	// operation cannot be recorded.
	readyTimeout = 5 * time.Second
)

// Controller creates volumes. Create it with New. It has the queues; worker processes the claims.
type Controller struct {
	*worker

	claims  *loop.Loop[types.UID] // UIDs, because another claim may get the name of a deleted one
	unsaved *loop.Loop[types.UID] // claims whose PersistentVolume is not saved; this queue has no Gate
	slots   slots                 // one for each of Workers

	operationChanged []func(claim types.UID)
}

// worker processes claims. Its methods may be called concurrently for different claims. The caller holds the lock of the claim's volume.
type worker struct {
	*volumes

	machine    provisioning.Machine
	metrics    *metrics
	operations operationStore
	recovered  recoveredOperations // operations of earlier processes that are not resumed yet

	sourceLimiter   *limiter // limits the calls for volumes from one source; nil for no limit
	recoveryLimiter *limiter // limits the calls for operations of earlier processes
}

// volumes reads and writes the objects of a claim's volume: secrets, sources, the volume and its PersistentVolume.
type volumes struct {
	cfg      Config
	settings provisioning.Settings
	states   *states
	sources  *sources
	encoder  topology.Encoder
}

// New returns a Controller for cfg, or an error if cfg is incomplete. It sends no request and registers no handler; Run does.
func New(cfg Config) (*Controller, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("provisioner: %w", err)
	}
	settings := cfg.Reader.Settings
	c := &Controller{slots: newSlots(cfg.Workers), worker: &worker{
		volumes: &volumes{cfg: cfg, settings: settings, states: newStates()},
		machine: provisioning.Machine{Driver: settings.Driver, RetryMax: cfg.RetryMax, CreateTimeout: cfg.CreateTimeout},
	}}
	var errs [6]error
	c.claims, errs[0] = loop.New(loop.Config[types.UID]{
		Name: "claims", Workers: cfg.Workers, Gate: c.gate, RetryStart: cfg.RetryStart, RetryMax: cfg.RetryMax,
	})
	c.unsaved, errs[1] = loop.New(loop.Config[types.UID]{
		Name: "unsavedpvs", Workers: saveWorkers, RetryStart: saveRetryStart, RetryMax: saveRetryMax,
	})
	c.sources, errs[2] = newSources(cfg, c.states, c.ForSource)
	c.operations, errs[3] = newOperationStore(cfg, operationListener{c})
	c.metrics, errs[4] = newMetrics(cfg, c.states)
	// Operations of earlier processes occupy at most half of the workers, so that new claims are not delayed.
	c.recoveryLimiter = newLimiter(max(1, cfg.Workers/2), c.claims.Add)
	c.sourceLimiter = newLimiter(cfg.MaxPerSource, c.claims.Add)
	errs[5] = c.sourceLimiter.register(cfg.Registerer)
	if err := errors.Join(errs[:]...); err != nil {
		return nil, fmt.Errorf("provisioner: %w", err)
	}
	return c, nil
}

// gate blocks until the driver is connected and, for at most readyTimeout, until the operations of earlier processes are read.
func (c *Controller) gate(ctx context.Context) error {
	if c.cfg.Gate != nil {
		if err := c.cfg.Gate(ctx); err != nil {
			return err
		}
	}
	waiting, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	c.operations.Ready(waiting) // so that they are resumed before new ones from the same source begin
	return ctx.Err()
}

// ForSource reports whether this process has an outstanding operation that creates a volume from the source with that source.Key, even if its
// claim is deleted. It returns true until the operations of earlier processes are read. Safe for concurrent use.
func (c *Controller) ForSource(key string) bool {
	return !c.operations.IsReady() || c.recovered.fromSource(key) || c.states.hasSource(key)
}

// OperationEnded reports whether no Lease records the operation that created the volume of the claim. Until then the volume must not be deleted,
// since a later process would create it again. If it returns false, the functions of OnOperationChange are called when that may have changed.
// Safe for concurrent use.
func (c *Controller) OperationEnded(claim types.UID) bool { return c.operations.Ended(claim) }

// OnOperationChange registers a function that is called when the operation of a claim may have ended. It must be called before Run.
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
	l.c.recovered.put(op)
	l.c.sourceLimiter.markBusy(op.Claim.UID, source.Key(op.Plan().Claim))
	l.c.claims.Add(op.Claim.UID)
}

// Reported implements operations.Listener.
func (l operationListener) Reported(lease *coordinationv1.Lease, reason error) {
	l.c.cfg.LeaseEvents.Eventf(lease, corev1.EventTypeWarning, "OperationNotReplayed",
		"The CreateVolume operation in this Lease is not continued by driver %s: %v. Look for its volume in the storage system, then delete the Lease", l.c.settings.Driver, reason)
}
