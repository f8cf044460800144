package snapshotprotect

import (
	"context"
	"math/rand/v2"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// Run waits until the API server serves VolumeSnapshots, then sweeps until stop ends, and finishes the current snapshot with work. If it
// has no permission to list snapshots, it logs that and returns early.
func (c *Controller) Run(stop, work context.Context) error {
	logger := klog.LoggerWithName(klog.FromContext(work), component)
	stop, work = klog.NewContext(stop, logger), klog.NewContext(work, logger)
	if !c.waitForAPI(stop) || !c.mayList(stop) {
		return nil
	}
	logger.Info("Sweeping snapshots for orphaned finalizers", "interval", c.cfg.Interval)
	if c.cfg.Spread > 0 {
		select {
		case <-stop.Done():
		case <-time.After(rand.N(c.cfg.Spread)): //nolint:gosec // spreading sweeps needs no secrecy
		}
	}
	wait.JitterUntilWithContext(stop, func(context.Context) {
		if err := loop.Guard(work, component, func() error { return c.sweep(stop, work) }); err != nil && stop.Err() == nil {
			logger.Error(err, "Some snapshots could not be swept, the next sweep tries again", "after", c.cfg.Interval)
		}
	}, c.cfg.Interval, jitter, true)
	return nil
}

// waitForAPI returns true once the API server serves VolumeSnapshots, and false if ctx ends before.
func (c *Controller) waitForAPI(ctx context.Context) bool {
	logger, logged := klog.FromContext(ctx), false
	return wait.PollUntilContextCancel(ctx, c.cfg.Recheck, true, func(ctx context.Context) (bool, error) {
		served, err := cluster.HasKind(ctx, c.cfg.Discovery, groupVersion, wellknown.KindSnapshot)
		switch {
		case err != nil:
			logger.Info("Snapshots are not swept yet: it is not known whether the API server serves them",
				"reason", err.Error(), "recheck", c.cfg.Recheck)
		case !served && !logged:
			logger.Info("Snapshots are not swept: the API server does not serve them", "groupVersion", groupVersion, "recheck", c.cfg.Recheck)
			logged = true
		}
		return err == nil && served, nil
	}) == nil
}

// mayList returns false if the API server forbids to list snapshots: the ClusterRoles of older releases lack the permission.
func (c *Controller) mayList(ctx context.Context) bool {
	_, err := c.cfg.Snapshots.SnapshotV1().VolumeSnapshots(metav1.NamespaceAll).List(ctx, metav1.ListOptions{Limit: 1})
	if apierrors.IsForbidden(err) {
		klog.FromContext(ctx).Info("Snapshots are not swept: grant the verbs list and update on volumesnapshots.snapshot.storage.k8s.io and restart",
			"reason", err.Error())
		return false
	}
	return true // sweep reports other errors
}
