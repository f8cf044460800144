package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
	gatewayv1beta1 "sigs.k8s.io/gateway-api/apis/v1beta1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodecache"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

// InformersConfig says what the sidecar's shared informers watch, and how much of each object they keep.
type InformersConfig struct {
	// Client reads claims, PersistentVolumes, StorageClasses and VolumeAttachments. It is required.
	Client kubernetes.Interface
	// Driver is the name of the CSI driver. It is required. Only the claims and PersistentVolumes of
	// Driver and InTree are stored in detail.
	Driver string
	// InTree is the name of the in-tree plugin that the driver replaces, if any.
	InTree string
	// Handle returns the volume handle of a PersistentVolume, or "" for a volume of another driver. It
	// may be called concurrently. By default, only the CSI volumes of Driver have a handle.
	Handle func(pv *corev1.PersistentVolume) string
	// LastApplied keeps kubectl's last-applied-configuration annotation on claims that wait for Driver.
	LastApplied bool
	// Attachments also watches VolumeAttachments. It is for drivers with PUBLISH_UNPUBLISH_VOLUME.
	Attachments bool
	// OptionalAttachments watches VolumeAttachments even without Attachments, if RBAC allows it.
	OptionalAttachments bool
	// NoStandby means that the process works from its start, without leader election. If a consistent
	// read has filled a cache, CaughtUp then returns true as soon as that cache has synced.
	NoStandby bool
	// Scope, if set, limits the caches of PVs and PVCs to what one node needs.
	Scope *nodecache.Scope
	// FromWatchCache sets CacheConfig.FromWatchCache for all caches. It is for --node-deployment.
	FromWatchCache bool
	// NoStreamingLists sets CacheConfig.NoStreamingLists for all caches.
	NoStreamingLists bool
	// Grants, if set, watches ReferenceGrants for the feature gate CrossNamespaceVolumeDataSource.
	Grants GrantsClient
	// Resync is the resync period of claims and PersistentVolumes. It defaults to 15 minutes.
	Resync time.Duration
}

// Informers are the shared caches. All objects that they return are shared and read-only. The
// methods are safe for concurrent use, but their results are complete only after WaitForSync.
type Informers struct {
	syncConditions

	claims  *Cache
	pvs     *Cache
	classes *Cache
	// attachments is nil unless VolumeAttachments are watched.
	attachments *Cache
	// grants is nil unless ReferenceGrants are watched.
	grants *Cache

	pvsByHandle index
	// pvsByClaimUID is nil until IndexPVsByClaim is called.
	pvsByClaimUID *index
	// claimNamesIndexed adds the index for PVsOfClaimName when it is first needed.
	claimNamesIndexed sync.Once

	noStandby bool
	// ahead tells Supervise that a cache is ahead of the API server, as after a restore of etcd.
	ahead chan error

	recency recency
}

func (cfg InformersConfig) trimmer() *trimmer {
	trim := newTrimmer(cfg.Driver, cfg.InTree)
	trim.lastApplied = cfg.LastApplied
	if cfg.Handle != nil {
		trim.handle = cfg.Handle
	}
	return trim
}

// NewInformers returns the caches. Call Run to start them.
func NewInformers(cfg InformersConfig) (*Informers, error) {
	if cfg.Client == nil || cfg.Driver == "" {
		return nil, errors.New("informers need a Client and a Driver")
	}
	cfg.Resync = cmp.Or(cfg.Resync, 15*time.Minute)
	trim := cfg.trimmer()
	byHandle := pvsByHandle(trim.handle)
	pvIndexers := indexers(byHandle, pvsByPath, releasedPVsByPath)
	pvIndexers[pvsByEnclosure] = enclosureBuckets

	core, storage := cfg.Client.CoreV1(), cfg.Client.StorageV1()
	var errs []error
	// newCache applies the settings that all caches share, and gathers the errors.
	newCache := func(c CacheConfig) *Cache {
		c.FromWatchCache = cfg.FromWatchCache
		c.NoStreamingLists = cfg.NoStreamingLists
		created, err := NewCache(c)
		errs = append(errs, err)
		return created
	}
	i := &Informers{
		pvsByHandle: byHandle,
		noStandby:   cfg.NoStandby,
		ahead:       make(chan error, 1),
		recency:     recency{requests: make(chan struct{}, 1)},
		claims: newCache(CacheConfig{
			Name: "persistentvolumeclaims", Example: &corev1.PersistentVolumeClaim{}, Client: cfg.Client, Resync: cfg.Resync,
			Trim: trim.claim, Indexers: indexers(claimsByUID, claimsBySource, waitingClaimsBySource, claimsByVolumeName),
		}.from(core.PersistentVolumeClaims(metav1.NamespaceAll))),
		pvs: newCache(CacheConfig{
			Name: "persistentvolumes", Example: &corev1.PersistentVolume{}, Client: cfg.Client, Resync: cfg.Resync,
			Trim: trim.pv, Indexers: pvIndexers,
		}.from(core.PersistentVolumes())),
		classes: newCache(CacheConfig{
			Name: "storageclasses.storage.k8s.io", Example: &storagev1.StorageClass{}, Client: cfg.Client, Trim: trimClass,
		}.from(storage.StorageClasses())),
	}
	if cfg.Attachments || cfg.OptionalAttachments {
		i.attachments = newCache(CacheConfig{
			Name: "volumeattachments.storage.k8s.io", Example: &storagev1.VolumeAttachment{}, Client: cfg.Client,
			Trim: trimAttachment, Indexers: indexers(attachmentsByVolume),
		}.from(storage.VolumeAttachments()))
	}
	if cfg.Grants != nil {
		i.grants = newCache(CacheConfig{
			Name: "referencegrants.gateway.networking.k8s.io", Example: &gatewayv1beta1.ReferenceGrant{},
			Client: cfg.Grants, Indexers: indexers(grantsByNamespace),
		}.from(cfg.Grants))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	if i.attachments != nil {
		i.attachments.optional = !cfg.Attachments
	}
	if err := i.limitTo(cfg.Scope, trim); err != nil {
		return nil, err
	}
	i.prepareForManyVolumes(cfg.Client)
	i.registerCaches()
	return i, nil
}

// prepareForManyVolumes makes lists cheaper for the caches that grow with the number of volumes.
func (i *Informers) prepareForManyVolumes(client kubernetes.Interface) {
	core := client.CoreV1()
	i.claims.listByName = func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
		return core.PersistentVolumeClaims(unusedName).List(ctx, options)
	}

	prepare := func(c *Cache, group rest.Interface, resource string, example protobufObject) {
		c.reusesEntries = true
		if restClient, _ := group.(*rest.RESTClient); restClient != nil { // A fake clientset has none.
			c.reader = &listReader{
				client:               restClient,
				resource:             resource,
				example:              example,
				ignoresManagedFields: ignoresManagedFields,
			}
			// A plain (not streaming) list saves CPU time, but takes more of the API server's
			// memory. With fromWatchCache, every node runs this cache, and that memory would add up.
			c.prefersPlainLists = !c.fromWatchCache
		}
	}
	prepare(i.claims, core.RESTClient(), "persistentvolumeclaims", &corev1.PersistentVolumeClaim{})
	prepare(i.pvs, core.RESTClient(), "persistentvolumes", &corev1.PersistentVolume{})
	if i.attachments != nil {
		prepare(i.attachments, client.StorageV1().RESTClient(), "volumeattachments", &storagev1.VolumeAttachment{})
	}
}

// registerCaches registers the caches with Supervise and WaitForSync.
func (i *Informers) registerCaches() {
	for _, c := range i.builtInCaches() {
		c.onAhead = i.reportAhead
		c.required = !c.optional
		ready := c.HasSynced
		if c.optional {
			ready = c.hasSyncedOrFailed
		}
		i.Require(c.name, ready, c.LastError)
	}

	// Startup goes on if ReferenceGrants can't be read. Only sources in other namespaces need them.
	if i.grants != nil {
		i.Require(i.grants.name, i.grants.hasSyncedOrFailed, i.grants.LastError)
	}
}

// builtInCaches returns the caches of built-in resources: all but the ReferenceGrants.
func (i *Informers) builtInCaches() []*Cache {
	caches := []*Cache{i.claims, i.pvs, i.classes}
	if i.attachments != nil {
		caches = append(caches, i.attachments)
	}
	return caches
}

// Run watches until ctx ends. It returns soon after that, even if the API server doesn't respond.
func (i *Informers) Run(ctx context.Context) {
	var watches sync.WaitGroup
	for _, c := range i.builtInCaches() {
		watches.Go(func() {
			i.awaitClassesIfNeeded(ctx, c)
			c.RunWithContext(ctx)
		})
	}
	watches.Go(func() { i.checkOnRequest(ctx) })
	if i.grants != nil {
		watches.Go(func() { i.grants.RunWithContext(ctx) })
		watches.Go(func() { loop.Restart(ctx, "grants", i.reportGrants) })
	}
	watches.Wait()
}

const (
	// grantsReportDelay is how long ReferenceGrants may take to sync before that is logged.
	grantsReportDelay = 30 * time.Second
	// grantsReportInterval is how often that message is repeated.
	grantsReportInterval = 5 * time.Minute
)

// reportGrants logs repeatedly that the ReferenceGrants are not in sync, until they are. The watch
// keeps retrying, so a CRD or a permission that is added later takes effect.
func (i *Informers) reportGrants(ctx context.Context) {
	logger := klog.FromContext(ctx)
	timeout := grantsReportDelay
	for reported := false; ; {
		waitCtx, cancel := context.WithTimeout(ctx, timeout)
		synced := cache.WaitForCacheSync(waitCtx.Done(), i.grants.HasSynced)
		cancel()
		if synced {
			if reported {
				logger.Info("ReferenceGrants are in sync; sources in other namespaces work now")
			}
			return
		}
		if ctx.Err() != nil {
			return
		}

		err := i.grants.LastError()
		logger.Error(err, "ReferenceGrants cannot be read: PVCs with a source in another namespace fail, all others work",
			"advice", advice(i.grants.name, err), "turnOff", "--feature-gates=CrossNamespaceVolumeDataSource=false")
		reported = true
		timeout = grantsReportInterval
	}
}

// syncConditions holds the caches that must be in sync before the controllers start. Its methods
// are safe for concurrent use.
type syncConditions struct {
	mu   sync.Mutex
	list []syncCondition
}

type syncCondition struct {
	name      string
	synced    func() bool
	lastError func() error
}

// Require adds a cache to those that WaitForSync and Synced wait for. name is its resource with the
// API group. Call it before WaitForSync.
func (s *syncConditions) Require(name string, synced func() bool, lastError func() error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.list = append(s.list, syncCondition{name: name, synced: synced, lastError: lastError})
}

func (s *syncConditions) all() []syncCondition {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.list)
}

// Synced reports whether every required cache is in sync. Once true it stays true.
func (s *syncConditions) Synced() bool {
	for _, condition := range s.all() {
		if !condition.synced() {
			return false
		}
	}
	return true
}

// WaitForSync blocks until all required caches are in sync. If ctx ends first, the error wraps its
// cause and names the missing caches. Every 30 seconds, it logs which caches are missing, and why.
func (s *syncConditions) WaitForSync(ctx context.Context) error {
	poll := time.NewTicker(20 * time.Millisecond)
	report := time.NewTicker(30 * time.Second)
	defer poll.Stop()
	defer report.Stop()

	for {
		if s.Synced() {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("caches not in sync: %s: %w", strings.Join(s.Missing(), "; "), context.Cause(ctx))
		case <-poll.C:
		case <-report.C:
			klog.FromContext(ctx).Error(nil, "Caches are not in sync and nothing is provisioned", "missing", s.Missing())
		}
	}
}

// Refused returns an error if caches are not in sync because the API server refuses access. The
// error names each such resource and the missing permission.
func (s *syncConditions) Refused() error {
	var errs []error
	for _, condition := range s.all() {
		if condition.synced() {
			continue
		}
		if err := condition.lastError(); apierr.Denied(err) {
			errs = append(errs, fmt.Errorf("%s: %w (%s)", condition.name, err, advice(condition.name, err)))
		}
	}
	return errors.Join(errs...)
}

// Missing describes each cache that is not in sync: its name, its last error, and what to do about it.
func (s *syncConditions) Missing() []string {
	var missing []string
	for _, condition := range s.all() {
		if condition.synced() {
			continue
		}
		err := condition.lastError()
		line := condition.name
		if err != nil {
			line += ": " + err.Error()
		}
		missing = append(missing, line+" ("+advice(condition.name, err)+")")
	}
	return missing
}
