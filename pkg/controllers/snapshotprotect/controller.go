package snapshotprotect

import (
	"context"
	"errors"
	"time"

	snapclientset "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/kubernetes"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

const (
	// component is the controller's name in logs and in the metric of panics.
	component = "snapshotprotection"
	// groupVersion is the only version of the snapshot API that the controller uses.
	groupVersion = wellknown.GroupSnapshot + "/v1"
	// jitterFactor is the largest random part of Interval that is added to each pause.
	jitterFactor = 0.1
)

// Claims is the cache of claims. It is implemented by *cluster.Informers.
type Claims interface {
	// ClaimsBySource returns the claims of all namespaces whose source has this key.
	ClaimsBySource(key string) []*corev1.PersistentVolumeClaim
}

var _ Claims = (*cluster.Informers)(nil)

// Config describes a Controller.
type Config struct {
	// Claims is the cache of claims. Required.
	Claims Claims
	// Client lists claims that the cache may not have yet. Required.
	Client kubernetes.Interface
	// Snapshots lists and writes snapshots. Required.
	Snapshots snapclientset.Interface
	// Discovery says whether the API server serves VolumeSnapshots. Required.
	Discovery discovery.ServerResourcesInterface
	// Driver is the name of the driver. Required.
	Driver string
	// Grants returns ReferenceGrants. It is nil if the feature gate CrossNamespaceVolumeDataSource
	// is off, so that claims use only snapshots of their own namespace.
	Grants source.Grants

	// Interval is the pause between two sweeps (--snapshot-orphan-sweep-interval). Required.
	Interval time.Duration
	// Spread is the longest random delay before the first sweep, and may be zero. It keeps the many
	// instances of --node-deployment from sweeping at the same time.
	Spread time.Duration
}

// Controller periodically lists all VolumeSnapshots, and removes the finalizer that protects the
// source of a restore from those that no PVC needs anymore.
type Controller struct{ cfg Config }

// New checks cfg and returns a controller that is not running.
func New(cfg Config) (*Controller, error) {
	if cfg.Claims == nil || cfg.Client == nil || cfg.Snapshots == nil || cfg.Discovery == nil || cfg.Driver == "" ||
		cfg.Interval <= 0 {
		return nil, errors.New(
			"snapshotprotect: Claims, Client, Snapshots, Discovery, Driver and an Interval above zero are required")
	}
	return &Controller{cfg: cfg}, nil
}

// Run waits until VolumeSnapshots are served and may be listed, and then sweeps until stop ends.
// The update of the current snapshot may continue until work ends.
func (c *Controller) Run(stop, work context.Context) error {
	logger := klog.LoggerWithName(klog.FromContext(work), component)
	stop = klog.NewContext(stop, logger)
	work = klog.NewContext(work, logger)
	if !c.waitForAPI(stop) || !c.waitForPermission(stop) {
		return nil
	}

	logger.Info("Sweeping snapshots for orphaned finalizers", "interval", c.cfg.Interval)
	if c.cfg.Spread > 0 {
		select {
		case <-stop.Done():
		case <-time.After(loop.JitterBetween(0, c.cfg.Spread)):
		}
	}

	wait.JitterUntilWithContext(stop, func(context.Context) {
		if err := loop.Guard(work, component, func() error {
			return c.sweep(stop, work)
		}); err != nil && stop.Err() == nil {
			logger.Error(err, "Some snapshots could not be swept, the next sweep tries again", "after", c.cfg.Interval)
		}
	}, c.cfg.Interval, jitterFactor, true) // true starts each pause when the sweep has ended.
	return nil
}

// recheck returns how often the controller checks whether VolumeSnapshots are served and may be listed.
func (c *Controller) recheck() time.Duration { return min(3*time.Minute, c.cfg.Interval) }

// waitForAPI returns true once the API server serves VolumeSnapshots, and false if ctx ends before.
func (c *Controller) waitForAPI(ctx context.Context) bool {
	logger := klog.FromContext(ctx)
	logged := false
	return wait.PollUntilContextCancel(ctx, c.recheck(), true, func(ctx context.Context) (bool, error) {
		served, err := cluster.HasKind(ctx, c.cfg.Discovery, groupVersion, wellknown.KindSnapshot)
		switch {
		case err != nil:
			logger.Info("Snapshots are not swept yet: it is not known whether the API server serves them",
				"reason", err.Error(), "recheck", c.recheck())
		case !served && !logged:
			logger.Info("Snapshots are not swept: the API server does not serve them",
				"groupVersion", groupVersion, "recheck", c.recheck())
			logged = true
		}
		return err == nil && served, nil
	}) == nil
}

// waitForPermission returns true once listing snapshots is not forbidden, and false if ctx ends first.
// The ClusterRoles of older releases lack the permission, and a starting API server forbids any list.
func (c *Controller) waitForPermission(ctx context.Context) bool {
	logged := false
	return wait.PollUntilContextCancel(ctx, c.recheck(), true, func(ctx context.Context) (bool, error) {
		_, err := c.cfg.Snapshots.SnapshotV1().VolumeSnapshots(metav1.NamespaceAll).List(ctx, metav1.ListOptions{Limit: 1})
		forbidden := apierrors.IsForbidden(err) // The sweep reports other errors.
		if forbidden && !logged {
			klog.FromContext(ctx).Info(
				"Snapshots are not swept: grant the verbs list and update on volumesnapshots.snapshot.storage.k8s.io",
				"reason", err.Error(), "recheck", c.recheck())
			logged = true
		}
		return !forbidden, nil
	}) == nil
}
