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
	// maxPerRound bounds the number of claims, and of PersistentVolumes, that one round changes, so that one node with
	// many of them does not delay the others.
	maxPerRound = 100
)

// Cache is implemented by *cluster.Informers. Its objects are read-only.
type Cache interface {
	// OnClaim and OnPV register handlers, which are also called for existing objects.
	OnClaim(cluster.Handler[*corev1.PersistentVolumeClaim]) (synced func() bool, err error)
	OnPV(cluster.Handler[*corev1.PersistentVolume]) (synced func() bool, err error)
	// AttachmentsOf returns the VolumeAttachments of a PersistentVolume; none if they are not watched.
	AttachmentsOf(pvName string) []*storagev1.VolumeAttachment
}

// releasedPV is a PersistentVolume for which needsNode is true, with the time when that was first seen.
type releasedPV struct {
	pv   *corev1.PersistentVolume
	seen time.Time
}

// Config describes a Controller. All fields are required unless they say otherwise.
type Config struct {
	// Cache must have synced before Run is called.
	Cache Cache
	// Client reads Nodes and CSINodes, and reads and writes claims and PersistentVolumes. It needs a rate limiter of its
	// own, so that the clean-up of many nodes does not delay provisioning.
	Client kubernetes.Interface
	// Recorder writes events on claims and PersistentVolumes.
	Recorder record.EventRecorder
	// Driver is the name of the driver, and InTree that of the in-tree plugin that it replaces; empty: none.
	Driver, InTree string
	// Interval is the pause between two rounds. A round without candidates sends no request. Default: 30 s.
	Interval time.Duration
	// ClaimGrace is how long the selected node of a claim must have been without the driver, or gone, before it is removed
	// from the claim. Default: one minute.
	ClaimGrace time.Duration
	// VolumeGrace is how long a node must have been gone before its PersistentVolumes are deleted. Default: five minutes.
	VolumeGrace time.Duration
	// DeleteDelay is provisioning.Settings.DeleteDelay. A PersistentVolume is left alone while it waits for its delay; its
	// StorageClass counts if Cache has the method Class of *cluster.Informers. Default: none.
	DeleteDelay time.Duration
}

// Controller cleans up after nodes. Use New to create one.
type Controller struct {
	cfg        Config
	names      names
	registered bool // the handlers, at the first Run

	mu     sync.Mutex
	claims map[types.UID]*corev1.PersistentVolumeClaim // with a selected node; guarded by mu
	pvs    map[types.UID]releasedPV                    // guarded by mu

	histories histories
}

// New checks cfg and returns a controller that is not running.
func New(cfg Config) (*Controller, error) {
	if cfg.Cache == nil || cfg.Client == nil || cfg.Recorder == nil || cfg.Driver == "" {
		return nil, errors.New("nodecleanup: Cache, Client, Recorder and Driver are required")
	}
	if d := min(cfg.Interval, cfg.ClaimGrace, cfg.VolumeGrace); d < 0 {
		return nil, fmt.Errorf("nodecleanup: the duration %s is below zero", d)
	}
	cfg.Interval = cmp.Or(cfg.Interval, defaultInterval)
	cfg.ClaimGrace = cmp.Or(cfg.ClaimGrace, defaultClaimGrace)
	cfg.VolumeGrace = cmp.Or(cfg.VolumeGrace, defaultVolumeGrace)
	return &Controller{
		cfg: cfg, names: names{driver: cfg.Driver, inTree: cfg.InTree},
		claims: map[types.UID]*corev1.PersistentVolumeClaim{}, pvs: map[types.UID]releasedPV{},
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

func (c *Controller) onClaim(old, now *corev1.PersistentVolumeClaim) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if old != nil {
		delete(c.claims, old.UID)
	}
	if now != nil && selectedNode(now, c.names) != "" {
		c.claims[now.UID] = now
	}
}

func (c *Controller) onPV(old, now *corev1.PersistentVolume) {
	c.mu.Lock()
	defer c.mu.Unlock()
	seen := time.Now()
	if old != nil {
		if known, ok := c.pvs[old.UID]; ok && now != nil && now.UID == old.UID {
			seen = known.seen
		}
		delete(c.pvs, old.UID)
	}
	if now != nil && needsNode(now, c.names) {
		c.pvs[now.UID] = releasedPV{now, seen}
	}
}

// Run cleans up until stop ends; an object whose clean-up has begun is then finished with work. Only one instance may
// run for all nodes. It may be called again after it has returned, and then starts from the beginning.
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
			c.round(stop, work)
		}
	}
}
