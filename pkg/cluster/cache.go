package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

// watchErrorInterval is the shortest time between two log lines about the watch of one cache.
const watchErrorInterval = 30 * time.Second

// CacheConfig configures a Cache.
type CacheConfig struct {
	// Name is the resource with its API group, such as "csinodes.storage.k8s.io". It is required.
	Name string
	// Example is an empty object of the watched type. It is required.
	Example runtime.Object
	// List lists the resource from the API server. It is required.
	List func(context.Context, metav1.ListOptions) (runtime.Object, error)
	// Watch starts a watch of the resource. It is required.
	Watch func(context.Context, metav1.ListOptions) (watch.Interface, error)
	// Client is the client behind List and Watch; see ReflectorSource.
	Client any
	// NoStreamingLists makes the cache send only plain lists; see Clients.NoStreamingLists.
	NoStreamingLists bool
	// Trim removes unused fields from an object before it is stored. It may change the object, and
	// must accept its own result as input. By default, only managedFields are removed.
	Trim cache.TransformFunc
	// Indexers are the indexes of the cache, if it needs any.
	Indexers cache.Indexers
	// Resync is the resync period. By default, the cache doesn't resync.
	Resync time.Duration
	// FromWatchCache replaces consistent lists with lists from the API server's watch cache, which
	// spares etcd when every node runs this cache. The lists have no pages, and the first may be stale.
	FromWatchCache bool
}

// Cache is a shared informer that records the last error of its watch. It is safe for concurrent use.
type Cache struct {
	cache.SharedIndexInformer
	name  string
	list  func(context.Context, metav1.ListOptions) (runtime.Object, error)
	watch func(context.Context, metav1.ListOptions) (watch.Interface, error)
	trim  cache.TransformFunc
	// listByName replaces list for a request that selects one name. For a namespaced resource, it
	// lists a single namespace, because only then does the name stand for a single key in etcd.
	listByName func(context.Context, metav1.ListOptions) (runtime.Object, error)

	// optional means that the permission to read the resource may be missing; see isIgnored.
	optional bool
	// required means that no controller starts before the cache has synced. A cache that only one
	// feature needs is neither required nor optional.
	required bool
	// onAhead is called when the cache's resource version stays ahead of the API server's, as after a
	// restore of etcd. If it is nil, lists and watches skip that check.
	onAhead func(error)

	fromWatchCache bool
	// startsFromWatchCache means that only the first list comes from the API server's watch cache.
	startsFromWatchCache bool
	// reader, if set, trims the objects of a list as they arrive. It is used for the resources whose
	// number of objects grows with the number of volumes.
	reader *listReader

	// prefersPlainLists means that the cache tries a plain list (an ordinary LIST request) in place
	// of each streaming list. This field and readyList need no lock, because only client-go's
	// reflector uses them, one call at a time.
	prefersPlainLists bool
	// readyList holds the result of tryPlainList until listAll takes it.
	readyList runtime.Object
	// cancelsFirstList, if not nil, cancels the first list of tryPlainList when it is closed.
	cancelsFirstList <-chan struct{}
	// cannotStream is closed by noteCannotStream when the reflector first falls back to a plain list.
	cannotStream     <-chan struct{}
	noteCannotStream func()

	// filter is set if the cache stores only the objects that one node needs.
	filter *filter
	// selection is set if the API server may leave out the PVs of other nodes.
	selection *selection

	// reusesEntries keeps the cached entry of an object that arrives unchanged; see Cache.reuse. It
	// requires that trim doesn't write to an object that it has already trimmed.
	reusesEntries bool

	catchUp catchUp
	// listedAnyVersion means that a possibly stale list (resourceVersion "0") has filled the cache.
	listedAnyVersion atomic.Bool
	// distrusted means that the cache was ahead of the API server, and has not listed since.
	distrusted atomic.Bool
	// latestWatch is kept so that stopWatch and restartWatch can stop it.
	latestWatch atomic.Pointer[watch.Interface]
	// restartedAt is the version at which restartWatch last acted. Only the running check uses it.
	restartedAt string
	// justListed means that the next watch continues from a list.
	justListed atomic.Bool
	// runCtx is the context of RunWithContext, whose logger reports panics. It is stored because
	// informers pass no context to their callbacks.
	runCtx atomic.Pointer[context.Context]

	mu      sync.Mutex
	lastErr error
	// loggedAt is when a failure of the watch was last logged.
	loggedAt time.Time
	// forbiddenSince is the time of the first 403 since the last successful request, or zero.
	forbiddenSince time.Time
}

// NewCache returns a cache. Call RunWithContext to start it.
func NewCache(cfg CacheConfig) (*Cache, error) {
	if cfg.Name == "" || cfg.Example == nil || cfg.List == nil || cfg.Watch == nil {
		return nil, errors.New("a cache needs Name, Example, List and Watch")
	}
	if cfg.Trim == nil {
		cfg.Trim = dropManagedFields
	}

	c := &Cache{name: cfg.Name, list: cfg.List, listByName: cfg.List, watch: cfg.Watch, fromWatchCache: cfg.FromWatchCache}
	c.runCtx.Store(new(context.Background())) //nolint:forbidigo // The cache does not run yet.
	c.trim = c.guardTrim(cfg.Trim)
	cannotStream := make(chan struct{})
	c.cannotStream = cannotStream
	c.noteCannotStream = sync.OnceFunc(func() { close(cannotStream) })

	lw := &cache.ListWatch{ListWithContextFunc: c.listAll, WatchFuncWithContext: c.startWatch}
	c.SharedIndexInformer = cache.NewSharedIndexInformerWithOptions(
		ReflectorSource(lw, cfg.Client, cfg.NoStreamingLists), cfg.Example,
		cache.SharedIndexInformerOptions{
			ResyncPeriod:      cfg.Resync,
			Indexers:          c.guardIndexers(cfg.Indexers),
			ObjectDescription: cfg.Name,
		},
	)
	if err := errors.Join(c.SetTransform(c.transform), c.SetWatchErrorHandlerWithContext(c.watchFailed)); err != nil {
		return nil, fmt.Errorf("cache of %s: %w", cfg.Name, err)
	}
	return c, nil
}

// from returns cfg with the List and Watch of a typed client of client-go.
func (cfg CacheConfig) from[L runtime.Object](client interface {
	List(ctx context.Context, options metav1.ListOptions) (L, error)
	Watch(ctx context.Context, options metav1.ListOptions) (watch.Interface, error)
},
) CacheConfig {
	cfg.List = func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
		return client.List(ctx, options)
	}
	cfg.Watch = client.Watch
	return cfg
}

// RunWithContext watches until ctx ends, and returns soon after, even if client-go's reflector is
// still sleeping in its backoff.
func (c *Cache) RunWithContext(ctx context.Context) {
	c.runCtx.Store(&ctx)
	loop.RunUntil(ctx, c.SharedIndexInformer.RunWithContext)
}

func dropManagedFields(obj any) (any, error) {
	if object, ok := obj.(metav1.Object); ok {
		object.SetManagedFields(nil)
	}
	return obj, nil
}

// watchFailed stores the error for LastError, and logs it without flooding the log.
func (c *Cache) watchFailed(ctx context.Context, _ *cache.Reflector, err error) {
	if errors.Is(err, io.EOF) || apierr.Expired(err) {
		return // These are normal ways for a watch to end.
	}

	now := time.Now()
	forbidden := apierrors.IsForbidden(err)
	tolerated := forbidden && c.optional

	c.mu.Lock()
	c.lastErr = err
	isRepeat := now.Sub(c.loggedAt) < watchErrorInterval
	if tolerated {
		isRepeat = !c.forbiddenSince.IsZero() // Only the first 403 is logged by default.
	}
	if !isRepeat {
		c.loggedAt = now
	}
	if forbidden && c.forbiddenSince.IsZero() {
		c.forbiddenSince = now
	}
	c.mu.Unlock()

	switch logger := klog.FromContext(ctx); {
	case isRepeat:
		logger.V(4).Info("Watch failed", "resource", c.name, "reason", err.Error())
	case tolerated:
		logger.Info("Working without an optional resource", "resource", c.name, "advice", advice(c.name, err))
	default:
		logger.Info("Watch failed, retrying", "resource", c.name, "reason", err.Error(), "advice", advice(c.name, err))
	}
}

// noteGranted records that the API server has accepted a request.
func (c *Cache) noteGranted() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forbiddenSince = time.Time{}
}

// isIgnored reports whether the cache is optional and must be ignored, because RBAC doesn't allow
// reading its resource. A cache that has synced is still used for a minute after the first 403,
// because an API server that is starting responds with 403 too.
func (c *Cache) isIgnored() bool {
	c.mu.Lock()
	since := c.forbiddenSince
	c.mu.Unlock()
	return c.optional && !since.IsZero() && (!c.HasSynced() || time.Since(since) > accessInterval)
}

func (c *Cache) hasSyncedOrFailed() bool { return c.HasSynced() || c.LastError() != nil }

// LastError returns the last error of the watch, if any. A later success doesn't reset it.
func (c *Cache) LastError() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lastErr
}

// advice returns what an operator can do about a failed watch.
func advice(resource string, err error) string {
	switch {
	case err == nil:
		return "none: the API server has not responded yet"
	case apierrors.IsForbidden(err):
		return fmt.Sprintf("grant the service account the verbs list and watch on %s", resource)
	case apierrors.IsUnauthorized(err):
		return "check the credentials"
	case apierrors.IsNotFound(err):
		return fmt.Sprintf("the API server does not serve %s: install its CRD or upgrade the cluster", resource)
	}
	return "check that the API server can be reached"
}

// callGuarded calls f and recovers from a panic. It must not allocate, because each watch event
// passes through it about ten times.
func (c *Cache) callGuarded(f func()) { loop.GuardFunc(*c.runCtx.Load(), c.name, f) }

// guardTrim recovers from panics in trim. The object is then stored as trim has left it.
func (c *Cache) guardTrim(trim cache.TransformFunc) cache.TransformFunc {
	return func(obj any) (trimmed any, err error) {
		trimmed = obj
		c.callGuarded(func() { trimmed, err = trim(obj) })
		return trimmed, err
	}
}

// guardIndexers recovers from panics in the index functions. The object is then left out of that index.
func (c *Cache) guardIndexers(indexers cache.Indexers) cache.Indexers {
	guarded := cache.Indexers{}
	for name, index := range indexers {
		guarded[name] = func(obj any) (keys []string, err error) {
			c.callGuarded(func() { keys, err = index(obj) })
			return keys, err
		}
	}
	return guarded
}

// AddEventHandler differs from the informer's method in two ways. If an object was deleted and
// recreated while the watch was interrupted, the handler gets a deletion and an addition instead of
// an update. Also, panics in the handler are recovered; see loop.Guard.
func (c *Cache) AddEventHandler(handler cache.ResourceEventHandler) (cache.ResourceEventHandlerRegistration, error) {
	return c.SharedIndexInformer.AddEventHandler(&eventHandler{c, handler})
}

type eventHandler struct {
	cache *Cache
	next  cache.ResourceEventHandler
}

var _ cache.ResourceEventHandler = (*eventHandler)(nil)

// OnAdd calls the handler.
func (h *eventHandler) OnAdd(obj any, isInInitialList bool) {
	h.cache.callGuarded(func() { h.next.OnAdd(obj, isInInitialList) })
}

// OnUpdate calls OnUpdate of the handler, or OnDelete and OnAdd if the object was recreated.
func (h *eventHandler) OnUpdate(before, after any) {
	if before == after || identity(before) == identity(after) {
		h.cache.callGuarded(func() { h.next.OnUpdate(before, after) })
		return
	}
	h.OnDelete(before)
	h.OnAdd(after, false)
}

// OnDelete calls the handler, unless the object still exists and the filter has merely evicted it.
func (h *eventHandler) OnDelete(obj any) {
	if identity(obj) == evictedUID {
		return
	}
	h.cache.callGuarded(func() { h.next.OnDelete(obj) })
}

// identity returns the UID of an object, or "" if it has none.
func identity(obj any) types.UID {
	if form, ok := obj.(compactForm); ok {
		return form.common().uid() // GetObjectMeta would allocate.
	}
	object, err := meta.Accessor(obj)
	if err != nil {
		return ""
	}
	return object.GetUID()
}
