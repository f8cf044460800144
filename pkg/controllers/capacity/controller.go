package capacity

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	expiring "k8s.io/apimachinery/pkg/util/cache"
	storageclient "k8s.io/client-go/kubernetes/typed/storage/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// Driver reports the capacities that the Controller publishes. It sets the deadline of each call.
type Driver interface {
	GetCapacity(ctx context.Context, req *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error)
}

// Segments is the live set of topology segments. It never changes a slice that it handed out.
type Segments interface {
	// AddHandler registers a function that is called for each change, in order. The calls don't overlap.
	// The first lists all segments as added, before AddHandler returns or HasSynced becomes true.
	AddHandler(changed func(added, removed []topology.Segment))
	// HasSynced reports whether the set has been computed from complete caches.
	HasSynced() bool
}

// Classes is the cache of StorageClasses. Its objects are shared and read-only.
type Classes interface {
	// Class returns the class with that name, or nil if there is none.
	Class(name string) *storagev1.StorageClass
	// OnClass registers a handler. synced reports whether it has been called for the initial classes.
	OnClass(handler cluster.Handler[*storagev1.StorageClass]) (synced func() bool, err error)
}

// Config describes a Controller. Driver, Segments, Classes and Objects are required, and the three
// durations must be above zero.
type Config struct {
	Driver   Driver
	Segments Segments
	// Classes are the StorageClasses of the cluster. The caller runs this cache.
	Classes Classes
	// Objects are the CSIStorageCapacity objects of this instance. The caller runs this cache.
	Objects *Objects
	// Owner becomes the controlling owner of each object. If it is nil, owners are left unchanged.
	Owner *metav1.OwnerReference
	// FindOwner, if not nil, looks Owner up again, because a pod can outlive its workload.
	FindOwner func(ctx context.Context) (*metav1.OwnerReference, error)

	// PollInterval is how often each capacity is read again (--capacity-poll-interval).
	PollInterval time.Duration
	// Threads is the number of workers (--capacity-threads). If it is zero, nothing is processed.
	Threads int
	// ForImmediateBinding includes classes that bind immediately (--capacity-for-immediate-binding).
	ForImmediateBinding bool
	// RespectAllowedTopologies publishes nothing for the segments that the allowedTopologies of a
	// class exclude (--capacity-respect-allowed-topologies).
	RespectAllowedTopologies bool
	// TopologyOptional publishes capacity for nodes without topology keys even if other nodes have
	// keys. Set it if such nodes can get volumes: with --topology-optional, or if topology is off.
	TopologyOptional bool

	// RetryStart is the first backoff after a failure (--retry-interval-start).
	RetryStart time.Duration
	// RetryMax limits the backoff (--retry-interval-max), and so does PollInterval.
	RetryMax time.Duration
	// Gate, if not nil, blocks the workers while the driver is not connected. See loop.Config.
	Gate func(ctx context.Context) error
	// Metrics, if not nil, count the desired, current and obsolete objects.
	Metrics *Metrics
	// Recorder, if not nil, records a Warning on a class whose capacity can't be published.
	Recorder record.EventRecorder
}

// queueName is the name of the queue in metrics and logs.
const queueName = "csistoragecapacity"

// Controller keeps a CSIStorageCapacity object up to date for each pair of eligible StorageClass
// and topology segment. A pair is due when it needs work. The methods may be called concurrently.
type Controller struct {
	cfg    Config
	client storageclient.CSIStorageCapacityInterface
	id     identity
	loop   *loop.Loop[Key]

	// mu guards state and warned.
	mu    sync.Mutex
	state *state
	// warned holds the Warning events that were recorded recently. Its keys have the type warning.
	warned *expiring.Expiring

	logUnimplemented sync.Once
	logOtherOwner    sync.Once
}

// New checks cfg and returns a controller that is not running.
func New(cfg Config) (*Controller, error) {
	if cfg.Driver == nil || cfg.Segments == nil || cfg.Classes == nil || cfg.Objects == nil || cfg.PollInterval <= 0 {
		return nil, errors.New(
			"capacity controller: Driver, Segments, Classes, Objects and a PollInterval above zero are required")
	}

	objectsCfg := cfg.Objects.cfg
	c := &Controller{
		cfg:    cfg,
		client: cfg.Objects.client,
		state:  newState(cfg.PollInterval),
		warned: expiring.NewExpiring(),
		id:     identity{driver: objectsCfg.DriverName, managedBy: objectsCfg.ManagedBy, namespace: objectsCfg.Namespace},
	}
	c.state.topologyOptional = cfg.TopologyOptional
	c.state.owner = ownerLookup{last: cfg.Owner, began: time.Now(), succeeded: true}

	var err error
	c.loop, err = loop.New(loop.Config[Key]{
		Name:       queueName,
		Workers:    cfg.Threads,
		Gate:       cfg.Gate,
		RetryStart: cfg.RetryStart,
		// A failing pair is retried instead of polled, so retries must be as frequent as polls.
		RetryMax: min(cfg.RetryMax, max(cfg.PollInterval, cfg.RetryStart)),
	})
	if err != nil {
		return nil, fmt.Errorf("capacity controller: %w", err)
	}
	return c, nil
}

// change calls f with the state locked, then queues the pairs that are due and updates the metrics.
func (c *Controller) change(f func(s *state)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f(c.state)
	for _, key := range c.state.takeDue() {
		c.loop.Add(key)
	}
	c.cfg.Metrics.set(c.state.counts)
}

// VolumeCreated refreshes the capacities that a new volume of the class may have changed. The
// affinity is that of its PersistentVolume, and is nil if the volume is accessible from everywhere.
// VolumeCreated does not block, and may be called before and after Run.
func (c *Controller) VolumeCreated(class string, affinity *corev1.VolumeNodeAffinity) {
	c.change(func(s *state) { s.refreshReachable(class, affinity) })
}

// VolumeDeleted is like VolumeCreated, for a volume that was deleted.
func (c *Controller) VolumeDeleted(class string, affinity *corev1.VolumeNodeAffinity) {
	c.VolumeCreated(class, affinity)
}

// CreateFailed refreshes all capacities of the class, because a failure of CreateVolume suggests
// that they are outdated. It does not block.
func (c *Controller) CreateFailed(class string) {
	c.change(func(s *state) { s.refreshClass(class) })
}

// Run publishes capacities until stop ends, and returns soon after, leaving the objects in place. Calls
// to the driver are then canceled at once, while writes get writeGrace to finish. Nothing is written or
// deleted before the caches of segments, classes and objects have synced. Call Run only once.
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

	// The objects come last, because they would look obsolete while segments or classes are missing.
	registration, err := c.cfg.Objects.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    c.objectChanged,
		UpdateFunc: c.objectUpdated,
		DeleteFunc: c.objectDeleted,
	})
	if err != nil {
		return fmt.Errorf("watch capacity objects: %w", err)
	}
	if !c.awaitObjects(stop, registration.HasSynced) {
		return nil
	}

	var initial counts
	c.change(func(s *state) {
		initial = s.counts
		// An object doesn't record its class's UID, so assume that it describes the current class.
		for key := range s.pairs {
			s.recordClass(key, c.cfg.Classes.Class(key.Class))
		}
	})
	klog.FromContext(stop).Info("Publishing storage capacity", "driver", c.id.driver, "namespace", c.id.namespace,
		"desired", initial.goal, "present", initial.current, "obsolete", initial.obsolete)
	c.loop.Run(stop, work, c.process)
	return nil
}

// classChanged handles a class that was created (old is nil), updated, or deleted (class is nil).
func (c *Controller) classChanged(old, class *storagev1.StorageClass) {
	switch {
	case class == nil:
		c.change(func(s *state) {
			s.removeClass(old.Name)
			s.awaitReplacement(old.Name, time.Now())
		})
	case old != nil && old.ResourceVersion == class.ResourceVersion:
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
		c.change(func(s *state) { s.observe(object, time.Time{}) }) // What the watch shows doesn't expire.
	}
}

func (c *Controller) objectUpdated(old, obj any) {
	previous, hasPrevious := old.(*storagev1.CSIStorageCapacity)
	if object, ok := obj.(*storagev1.CSIStorageCapacity); ok && hasPrevious {
		c.change(func(s *state) { s.observeUpdate(previous, object) })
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
