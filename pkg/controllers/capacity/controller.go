package capacity

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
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

// Run publishes until stop ends and returns soon after: calls to the driver are cancelled, and writes after writeGrace. Nothing
// is written or deleted before the caches of segments, classes and objects have synced. The objects stay when it returns. It must
// be called once.
func (c *Controller) Run(stop, work context.Context) error {
	classesSynced, err := c.cfg.Classes.OnClass(c.classChanged)
	if err != nil {
		return fmt.Errorf("watch storage classes: %w", err)
	}
	c.cfg.Segments.AddHandler(func(added, removed []topology.Segment) {
		c.change(func(s *state) { s.changeSegments(added, removed) })
	})
	if !cache.WaitForCacheSync(stop.Done(), c.cfg.Segments.HasSynced, classesSynced) {
		return nil
	}
	// This comes last: with incomplete segments or classes an object would look obsolete.
	watching, err := c.cfg.Objects.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    c.objectChanged,
		UpdateFunc: func(_, obj any) { c.objectChanged(obj) },
		DeleteFunc: c.objectDeleted,
	})
	if err != nil {
		return fmt.Errorf("watch capacity objects: %w", err)
	}
	if !cache.WaitForCacheSync(stop.Done(), watching.HasSynced) {
		return nil
	}
	var found counts
	c.change(func(s *state) { found = s.counts })
	klog.FromContext(stop).Info("Publishing storage capacity", "driver", c.id.driver, "namespace", c.id.namespace,
		"desired", found.goal, "present", found.current, "obsolete", found.obsolete)
	c.loop.Run(stop, work, c.process)
	return nil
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

// classChanged handles a class that was created (was is nil), updated, or deleted (class is nil).
func (c *Controller) classChanged(was, class *storagev1.StorageClass) {
	switch {
	case class == nil:
		c.change(func(s *state) { s.removeClass(was.Name) })
	case was != nil && was.ResourceVersion == class.ResourceVersion:
		// A resync changes nothing.
	case !eligible(class, c.id.driver, c.cfg.ForImmediateBinding):
		c.change(func(s *state) { s.removeClass(class.Name) })
	default:
		var terms []corev1.TopologySelectorTerm
		if c.cfg.RespectAllowedTopologies {
			terms = class.AllowedTopologies
		}
		c.change(func(s *state) { s.setClass(class.Name, terms) })
	}
}

func (c *Controller) objectChanged(obj any) {
	if object, ok := obj.(*storagev1.CSIStorageCapacity); ok {
		c.change(func(s *state) { s.observe(object, time.Time{}) })
	}
}

// objectDeleted handles an object that was deleted or has lost a label that the watch selects by.
func (c *Controller) objectDeleted(obj any) {
	if unknown, ok := obj.(cache.DeletedFinalStateUnknown); ok {
		obj = unknown.Obj
	}
	if object, ok := obj.(*storagev1.CSIStorageCapacity); ok {
		c.change(func(s *state) { s.forget(object.UID) })
	}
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

// writeGrace is how long a write may continue after a stop: enough for a request that was sent, not for one that waits for the
// rate limiter.
const writeGrace = time.Second

// process brings one pair up to date if it is due.
func (c *Controller) process(ctx context.Context, key Key) loop.Result {
	begun := time.Now()
	if next, due := c.begin(key, begun); !due {
		return next
	}
	asking, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	writing, cancel := loop.UntilStop(ctx, writeGrace)
	defer cancel()
	if err := c.sync(asking, writing, key); err != nil {
		if asking.Err() == nil {
			klog.FromContext(ctx).Error(err, "Cannot update the storage capacity, trying again")
		}
		return loop.Requeue()
	}
	c.loop.Forget(key)
	c.change(func(s *state) { s.end(key, begun) })
	next, _ := c.begin(key, time.Now())
	return next
}

// begin begins the work on a pair if it is due. If not, next is what follows for it.
func (c *Controller) begin(key Key, now time.Time) (next loop.Result, due bool) {
	var wait time.Duration
	var needed bool
	c.change(func(s *state) { wait, needed = s.begin(key, now) })
	if !needed {
		return loop.Done(), false
	}
	return loop.RequeueAfter(wait), wait == 0
}

// sync deletes the surplus objects of a pair, and updates the one that stays. asking is for calls to the driver, writing for
// requests to the API server.
func (c *Controller) sync(asking, writing context.Context, key Key) error {
	v := c.view(key)
	var errs []error
	for _, object := range v.surplus {
		errs = append(errs, c.delete(writing, object))
	}
	if v.desired {
		errs = append(errs, c.publish(asking, writing, key))
	}
	return errors.Join(errs...)
}

func (c *Controller) view(key Key) view {
	var v view
	c.change(func(s *state) { v = s.view(key, time.Now()) })
	return v
}

// publish reads the capacity of a pair from the driver and writes it to the API server, unless asking has ended by then.
func (c *Controller) publish(asking, writing context.Context, key Key) error {
	class := c.cfg.Classes.Class(key.Class)
	if class == nil || !eligible(class, c.id.driver, c.cfg.ForImmediateBinding) {
		return nil // classChanged follows
	}
	parameters, err := volume.Parameters(class.Parameters)
	if err != nil {
		return fmt.Errorf("parameters of class %q: %w", key.Class, err)
	}
	answer, err := c.cfg.Driver.GetCapacity(asking, &csi.GetCapacityRequest{Parameters: parameters, AccessibleTopology: key.Segment.CSI()})
	if outcome.Code(err) == codes.Unimplemented {
		c.unimplemented.Do(func() {
			klog.FromContext(asking).Info("The driver does not implement GetCapacity: no capacity is published, existing objects stay, and it is called again at each poll",
				"driver", c.id.driver, "pollInterval", c.cfg.PollInterval)
		})
		return nil
	}
	var a amount
	if err == nil {
		a, err = amountOf(answer)
	}
	if err == nil {
		err = context.Cause(asking)
	}
	if err != nil {
		return fmt.Errorf("capacity of class %q in segment %q: %w", key.Class, key.Segment, err)
	}
	// The pair may have changed during the call.
	if v := c.view(key); v.desired {
		return c.write(writing, v, plan(v, c.id, a))
	}
	return nil
}
