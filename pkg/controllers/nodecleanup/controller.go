package nodecleanup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
)

// component is the controller's name in the metric of panics.
const component = "node cleanup"

const (
	defaultInterval    = 30 * time.Second
	defaultClaimGrace  = time.Minute
	defaultVolumeGrace = 5 * time.Minute
	// maxPerRound limits how many claims, and how many PersistentVolumes, one round of checks
	// changes, so that a node with many of them does not delay the others.
	maxPerRound = 100
)

// Cache supplies the PVCs and PVs that may be waiting for a lost node. Its objects are read-only.
// It is implemented by *cluster.Informers.
type Cache interface {
	// OnClaim registers a handler, which is also called for the existing claims.
	OnClaim(cluster.Handler[*corev1.PersistentVolumeClaim]) (synced func() bool, err error)
	// OnPV does the same for PersistentVolumes.
	OnPV(cluster.Handler[*corev1.PersistentVolume]) (synced func() bool, err error)
	// AttachmentsOf returns the VolumeAttachments of a PersistentVolume, if they are watched.
	AttachmentsOf(pvName string) []*storagev1.VolumeAttachment
	// Class returns a StorageClass, or nil if there is none.
	Class(name string) *storagev1.StorageClass
	// ClaimsAskingFor returns the unbound claims that name the PersistentVolume in volumeName.
	ClaimsAskingFor(pvName string) []*corev1.PersistentVolumeClaim
}

// releasedPV is a PersistentVolume that is to be deleted. Only the sidecars on the nodes that its node
// affinity selects can delete its volume.
type releasedPV struct {
	pv *corev1.PersistentVolume
	// seen is when the controller first saw that the PersistentVolume is to be deleted.
	seen time.Time
}

// Config describes a Controller. All fields are required unless they say otherwise.
type Config struct {
	// Cache must have synced before Run is called.
	Cache Cache
	// Client reads Nodes and CSINodes, and reads and writes claims and PersistentVolumes. It needs
	// a rate limiter of its own, so that the cleanup of many nodes does not delay provisioning.
	Client kubernetes.Interface
	// Clock is the API server's clock, by which delete delays are counted.
	Clock *cluster.ServerClock
	// Recorder writes events on claims and PersistentVolumes.
	Recorder record.EventRecorder
	// Driver is the name of the CSI driver.
	Driver string
	// InTree is the name of the in-tree plugin that the driver replaces, if there is one.
	InTree string

	// Interval is the pause between two rounds of checks, and defaults to 30 seconds. A round sends
	// no request if there is nothing to check.
	Interval time.Duration
	// ClaimGrace is how long the selected node of a claim must have been gone, or without the
	// driver, before it is removed from the claim. It defaults to one minute.
	ClaimGrace time.Duration
	// VolumeGrace is how long a node must have been gone before its PersistentVolumes are deleted.
	// It defaults to five minutes.
	VolumeGrace time.Duration
	// DeleteDelay is the optional --delete-delay. A PersistentVolume is left alone until its delay is over.
	DeleteDelay time.Duration
}

// Controller cleans up the PVCs and PVs that wait for a lost node. Use New to create one.
type Controller struct {
	cfg   Config
	names names
	// registered reports that the first Run has registered the event handlers.
	registered bool

	// mu guards claims and pvs.
	mu sync.Mutex
	// claims are the driver's unbound claims that have a selected node.
	claims map[types.UID]*corev1.PersistentVolumeClaim
	pvs    map[types.UID]releasedPV

	// histories says what earlier rounds found out about the nodes. Only Run's goroutine uses it.
	histories histories
}

// New checks cfg and returns a controller that is not running.
func New(cfg Config) (*Controller, error) {
	if cfg.Cache == nil || cfg.Client == nil || cfg.Clock == nil || cfg.Recorder == nil || cfg.Driver == "" {
		return nil, errors.New("nodecleanup: Cache, Client, Clock, Recorder and Driver are required")
	}
	if d := min(cfg.Interval, cfg.ClaimGrace, cfg.VolumeGrace); d < 0 {
		return nil, fmt.Errorf("nodecleanup: the duration %s is below zero", d)
	}

	cfg.Interval = cmp.Or(cfg.Interval, defaultInterval)
	cfg.ClaimGrace = cmp.Or(cfg.ClaimGrace, defaultClaimGrace)
	cfg.VolumeGrace = cmp.Or(cfg.VolumeGrace, defaultVolumeGrace)
	return &Controller{
		cfg:    cfg,
		names:  names{driver: cfg.Driver, inTree: cfg.InTree},
		claims: map[types.UID]*corev1.PersistentVolumeClaim{},
		pvs:    map[types.UID]releasedPV{},
	}, nil
}

// registerHandlers registers the handlers once, because they cannot be removed.
func (c *Controller) registerHandlers() error {
	if c.registered {
		return nil
	}
	c.registered = true
	_, errClaim := c.cfg.Cache.OnClaim(c.onClaim)
	_, errPV := c.cfg.Cache.OnPV(c.onPV)
	return errors.Join(errClaim, errPV)
}

func (c *Controller) onClaim(old, current *corev1.PersistentVolumeClaim) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if old != nil {
		delete(c.claims, old.UID)
	}
	if current != nil && selectedNode(current, c.names) != "" {
		c.claims[current.UID] = current
	}
}

func (c *Controller) onPV(old, current *corev1.PersistentVolume) {
	c.mu.Lock()
	defer c.mu.Unlock()

	// An update of the same PersistentVolume keeps the time when it was first seen.
	seen := time.Now()
	if old != nil {
		if known, ok := c.pvs[old.UID]; ok && current != nil && current.UID == old.UID {
			seen = known.seen
		}
		delete(c.pvs, old.UID)
	}
	if current != nil && awaitsDeletionOnNode(current, c.names) {
		c.pvs[current.UID] = releasedPV{current, seen}
	}
}

// Run cleans up until stop ends, and may finish the current object until work ends. Only one instance
// may run for all nodes. If Run is called again after it has returned, it starts from the beginning.
func (c *Controller) Run(stop, work context.Context) error {
	if err := c.registerHandlers(); err != nil {
		return fmt.Errorf("nodecleanup: %w", err)
	}
	klog.FromContext(stop).Info("Cleaning up after nodes", "driver", c.cfg.Driver)
	c.histories = histories{}

	ticker := time.NewTicker(c.cfg.Interval)
	defer ticker.Stop()
	for {
		select {
		case <-stop.Done():
			return nil
		case <-ticker.C:
			c.runRound(stop, work)
		}
	}
}
