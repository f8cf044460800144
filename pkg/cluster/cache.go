package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/resourceversion"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
)

// watchErrorInterval is the shortest time between two log lines about the watch of one cache.
const watchErrorInterval = 30 * time.Second

// CacheConfig configures a Cache.
type CacheConfig struct {
	// Name is the resource with its API group: "persistentvolumeclaims", "csinodes.storage.k8s.io". Required.
	Name string
	// Example is an empty object of the watched type. Required.
	Example runtime.Object
	// List and Watch read from the API server. Required.
	List  func(context.Context, metav1.ListOptions) (runtime.Object, error)
	Watch func(context.Context, metav1.ListOptions) (watch.Interface, error)
	// Client is the client behind List and Watch; see cache.ToListWatcherWithWatchListSemantics.
	Client any
	// Trim removes unused fields from an object before it is stored. It may change the object and must accept its own
	// result as input. Default: remove managedFields.
	Trim cache.TransformFunc
	// Indexers are the indexes, by name. Default: none.
	Indexers cache.Indexers
	// Resync is the resync period. Default: no resync.
	Resync time.Duration
}

// Cache is a shared informer that also records the last error of its watch. Its methods may be called concurrently.
type Cache struct {
	cache.SharedIndexInformer
	name    string
	list    func(context.Context, metav1.ListOptions) (runtime.Object, error)
	catchUp catchUp

	mu      sync.Mutex
	logger  klog.Logger
	lastErr error     // nil if the watch has never failed
	logged  time.Time // when a failure was last logged
}

// NewCache returns a cache; RunWithContext starts it.
func NewCache(cfg CacheConfig) (*Cache, error) {
	if cfg.Name == "" || cfg.Example == nil || cfg.List == nil || cfg.Watch == nil {
		return nil, errors.New("a cache needs Name, Example, List and Watch")
	}
	lw := &cache.ListWatch{ListWithContextFunc: cfg.List, WatchFuncWithContext: cfg.Watch}
	c := &Cache{name: cfg.Name, list: cfg.List}
	c.SharedIndexInformer = cache.NewSharedIndexInformerWithOptions(
		cache.ToListWatcherWithWatchListSemantics(lw, cfg.Client), cfg.Example,
		cache.SharedIndexInformerOptions{ResyncPeriod: cfg.Resync, Indexers: c.guardIndexers(cfg.Indexers), ObjectDescription: cfg.Name},
	)
	if cfg.Trim == nil {
		cfg.Trim = dropManagedFields
	}
	if err := errors.Join(c.SetTransform(c.guardTrim(cfg.Trim)), c.SetWatchErrorHandlerWithContext(c.watchFailed)); err != nil {
		return nil, fmt.Errorf("cache of %s: %w", cfg.Name, err)
	}
	return c, nil
}

// newTypedCache is NewCache with List and Watch of a typed client of client-go.
func newTypedCache[L runtime.Object](client interface {
	List(ctx context.Context, options metav1.ListOptions) (L, error)
	Watch(ctx context.Context, options metav1.ListOptions) (watch.Interface, error)
}, cfg CacheConfig,
) (*Cache, error) {
	cfg.List = func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
		return client.List(ctx, options)
	}
	cfg.Watch = client.Watch
	return NewCache(cfg)
}

// RunWithContext watches until ctx ends, and returns soon after. See loop.RunUntil for goroutines that may run longer.
func (c *Cache) RunWithContext(ctx context.Context) {
	c.mu.Lock()
	c.logger = klog.FromContext(ctx)
	c.mu.Unlock()
	loop.RunUntil(ctx, c.SharedIndexInformer.RunWithContext)
}

func dropManagedFields(obj any) (any, error) {
	if object, ok := obj.(metav1.Object); ok {
		object.SetManagedFields(nil)
	}
	return obj, nil
}

// watchFailed stores the error for LastError and logs it.
func (c *Cache) watchFailed(ctx context.Context, _ *cache.Reflector, err error) {
	if errors.Is(err, io.EOF) || apierrors.IsResourceExpired(err) || apierrors.IsGone(err) {
		return // a watch ends like this regularly
	}
	c.mu.Lock()
	c.lastErr = err
	now := time.Now()
	recent := now.Sub(c.logged) < watchErrorInterval
	if !recent {
		c.logged = now
	}
	c.mu.Unlock()
	logger := klog.FromContext(ctx)
	if recent {
		logger.V(4).Info("Watch failed", "resource", c.name, "reason", err.Error())
		return
	}
	logger.Info("Watch failed, retrying", "resource", c.name, "reason", err.Error(), "advice", advice(c.name, err))
}

// LastError returns the last error of the watch, nil if it has never failed. A later success does not reset it.
func (c *Cache) LastError() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lastErr
}

// advice returns what an operator can do about a failed watch.
func advice(resource string, err error) string {
	switch {
	case err == nil:
		return "none: the API server has not answered yet"
	case apierrors.IsForbidden(err):
		return fmt.Sprintf("grant the service account the verbs list and watch on %s", resource)
	case apierrors.IsUnauthorized(err):
		return "check the credentials"
	case apierrors.IsNotFound(err):
		return fmt.Sprintf("the API server does not serve %s: install its CRD or upgrade the cluster", resource)
	}
	return "check that the API server can be reached"
}

// guard calls f and recovers a panic.
func (c *Cache) guard(f func()) {
	c.mu.Lock()
	logger := c.logger
	c.mu.Unlock()
	ctx := klog.NewContext(context.Background(), logger) //nolint:forbidigo // informers pass no context
	loop.GuardFunc(ctx, c.name, f)
}

// guardTrim recovers panics of trim. After a panic the object is stored as it is then.
func (c *Cache) guardTrim(trim cache.TransformFunc) cache.TransformFunc {
	return func(obj any) (trimmed any, err error) {
		trimmed = obj
		c.guard(func() { trimmed, err = trim(obj) })
		return trimmed, err
	}
}

// guardIndexers recovers panics of the index functions. After a panic the object is missing in that index.
func (c *Cache) guardIndexers(indexers cache.Indexers) cache.Indexers {
	guarded := cache.Indexers{}
	for name, index := range indexers {
		guarded[name] = func(obj any) (keys []string, err error) {
			c.guard(func() { keys, err = index(obj) })
			return keys, err
		}
	}
	return guarded
}

// catchUp compares the resource version of a cache with a target: the version that the API server had when this process
// became the leader. Until the cache has reached it, its content may be arbitrarily old, because the watch of a standby may
// have been interrupted. The zero value has not caught up. Its methods may be called concurrently.
type catchUp struct {
	mu      sync.Mutex
	version string // the target; "" until it is read
	done    bool
}

// setTarget sets the resource version to reach.
func (u *catchUp) setTarget(version string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.version, u.done = version, false
}

// reached reports whether the cache has reached the target. stored returns its resource version, "" if that is unknown.
// Versions that cannot be compared are not reached.
func (u *catchUp) reached(stored func() string) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.done {
		order, err := resourceversion.CompareResourceVersion(stored(), u.version)
		u.done = err == nil && order >= 0
	}
	return u.done
}
