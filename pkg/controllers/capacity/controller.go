package capacity

import (
	"errors"
	"fmt"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
)

// queueName is the name of the queue in metrics and logs.
const queueName = "csistoragecapacity"

// Controller keeps the CSIStorageCapacity objects of one driver and instance up to date. Its methods may be called concurrently.
type Controller struct {
	cfg  Config
	id   identity
	loop *loop.Loop[Key]

	mu    sync.Mutex
	state *state // guarded by mu

	// Each is logged once.
	unimplemented, otherOwner sync.Once
}

// New checks cfg and returns a controller that is not running.
func New(cfg Config) (*Controller, error) {
	if cfg.Driver == nil || cfg.Segments == nil || cfg.Classes == nil || cfg.Objects == nil || cfg.PollInterval <= 0 {
		return nil, errors.New("capacity controller: Driver, Segments, Classes, Objects and a PollInterval above zero are required")
	}
	objects := cfg.Objects.cfg
	c := &Controller{
		cfg: cfg, state: newState(cfg.PollInterval),
		id: identity{driver: objects.DriverName, managedBy: objects.ManagedBy, namespace: objects.Namespace, owner: cfg.Owner},
	}
	var err error
	c.loop, err = loop.New(loop.Config[Key]{
		Name: queueName, Workers: cfg.Threads, Gate: cfg.Gate, RetryStart: cfg.RetryStart,
		// The retries of a failing pair replace its polls, and so must be as frequent.
		RetryMax: min(cfg.RetryMax, max(cfg.PollInterval, cfg.RetryStart)),
	})
	if err != nil {
		return nil, fmt.Errorf("capacity controller: %w", err)
	}
	return c, nil
}

// change calls f with the state locked, then adds the pairs that are due to the queue and updates the metrics.
func (c *Controller) change(f func(s *state)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f(c.state)
	for _, key := range c.state.takeDue() {
		c.loop.Add(key)
	}
	c.cfg.Metrics.set(c.state.counts)
}

// VolumeCreated makes the pairs due whose capacity a new volume of the class may have changed. The affinity is that of its
// PersistentVolume; nil: the volume is accessible from everywhere. It does not block, and may be called before and after Run.
func (c *Controller) VolumeCreated(class string, affinity *corev1.VolumeNodeAffinity) {
	c.change(func(s *state) { s.refreshReachable(class, affinity) })
}

// VolumeDeleted is like VolumeCreated, for a volume that was deleted.
func (c *Controller) VolumeDeleted(class string, affinity *corev1.VolumeNodeAffinity) {
	c.VolumeCreated(class, affinity)
}

// CreateFailed makes all pairs of the class due after CreateVolume failed: the published capacity may be outdated. It does not
// block.
func (c *Controller) CreateFailed(class string) {
	c.change(func(s *state) { s.refreshClass(class) })
}
