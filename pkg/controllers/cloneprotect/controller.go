package cloneprotect

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared/protection"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// orphanPoll is how often the controller checks whether the driver may still be copying a source
// PVC for an orphan, which is a clone whose own PVC is gone or being deleted. No event announces
// the end of that copy, and the check sends no request.
const orphanPoll = time.Second

// Claims is the cache of claims. It is implemented by *cluster.Informers.
type Claims interface {
	// Claim returns a claim, or nil if the cache does not have it.
	Claim(namespace, name string) *corev1.PersistentVolumeClaim
	// ClaimsBySource returns the claims of all namespaces whose source has this key.
	ClaimsBySource(key string) []*corev1.PersistentVolumeClaim
	// OnClaim registers a handler for all changes.
	OnClaim(cluster.Handler[*corev1.PersistentVolumeClaim]) (synced func() bool, err error)
}

var _ Claims = (*cluster.Informers)(nil)

// Outstanding knows the volumes that this process has requested from the driver, and that may exist
// although they have no PV yet.
type Outstanding interface {
	// ForSource reports whether such a volume has the source with this key (source.ClaimKey).
	ForSource(key string) bool
}

// Config describes a Controller.
type Config struct {
	// Claims is the cache of claims. Required.
	Claims Claims
	// Client writes claims. Required.
	Client kubernetes.Interface
	// Driver is the name of the CSI driver. The sources of other drivers are left alone.
	Driver string
	// PV returns a cached PersistentVolume. If it returns nil, the PV is read with Client. Required.
	PV func(name string) *corev1.PersistentVolume
	// Outstanding protects the sources of clones whose claim is gone, for at most RetryMax after the
	// source was deleted. Required.
	Outstanding Outstanding
	// Grants returns ReferenceGrants. It is nil if the feature gate CrossNamespaceVolumeDataSource
	// is off, so that clones are in the namespace of their source.
	Grants source.Grants
	// Threads is the number of workers (--cloning-protection-threads). With zero, nothing is processed.
	Threads int
	// RetryStart is the first backoff (--retry-interval-start). Required.
	RetryStart time.Duration
	// RetryMax limits the backoff (--retry-interval-max). Required.
	RetryMax time.Duration
	// Spread is the longest random delay before a source is processed, and may be zero. With
	// --node-deployment, it keeps the instances from writing the same claim at the same time.
	Spread time.Duration
}

// Controller removes the finalizer from a source PVC that is being deleted, once no clone needs it.
type Controller struct {
	cfg   Config
	users protection.Users
	loop  *loop.Loop[types.NamespacedName]
}

// New checks cfg and returns a controller that is not running.
func New(cfg Config) (*Controller, error) {
	if cfg.Claims == nil || cfg.Client == nil || cfg.PV == nil || cfg.Outstanding == nil {
		return nil, errors.New("cloneprotect: Claims, Client, PV and Outstanding are required")
	}

	users := protection.Users{
		Claims:      cfg.Claims.ClaimsBySource,
		Grants:      cfg.Grants,
		Operations:  cfg.Outstanding.ForSource,
		OrphanLimit: cfg.RetryMax,
	}
	c := &Controller{cfg: cfg, users: users}
	var err error
	c.loop, err = loop.New(loop.Config[types.NamespacedName]{
		Name:       "cloneprotection",
		Workers:    cfg.Threads,
		RetryStart: cfg.RetryStart,
		RetryMax:   cfg.RetryMax,
	})
	if err != nil {
		return nil, fmt.Errorf("cloneprotect: %w", err)
	}
	return c, nil
}

// Run processes claims until stop ends. Workers may finish their current claim until work ends.
func (c *Controller) Run(stop, work context.Context) error {
	if _, err := c.cfg.Claims.OnClaim(c.changed); err != nil {
		return fmt.Errorf("cloneprotect: %w", err)
	}
	c.loop.Run(stop, work, c.process)
	return nil
}

// changed handles an event of a claim, which may be a source, a clone or both. before is nil for a new
// claim, and after is nil for a claim that is gone.
func (c *Controller) changed(before, after *corev1.PersistentVolumeClaim) {
	if after != nil && awaitsRelease(after) {
		c.enqueue(types.NamespacedName{Namespace: after.Namespace, Name: after.Name})
	}

	// The source of a clone needs another look only if the clone was pending, and is now bound, being
	// deleted or gone.
	if before == nil || !source.Pending(before) ||
		after != nil && source.Pending(after) && after.DeletionTimestamp == nil {
		return
	}
	// true accepts a source in another namespace. At worst, that source is checked needlessly.
	if ref, err := source.Of(before, true); err == nil && ref.Kind == source.Claim {
		name := types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}
		if sourceClaim := c.cfg.Claims.Claim(name.Namespace, name.Name); sourceClaim != nil && awaitsRelease(sourceClaim) {
			c.enqueue(name)
		}
	}
}

func (c *Controller) enqueue(name types.NamespacedName) {
	c.loop.AddAfter(name, loop.JitterBetween(0, c.cfg.Spread))
}

// process removes the finalizer of one source if no clone needs it. The watch event of the last
// clone queues the source again, so the retries are only a fallback.
func (c *Controller) process(ctx context.Context, name types.NamespacedName) loop.Result {
	logger := klog.FromContext(ctx)
	claim := c.cfg.Claims.Claim(name.Namespace, name.Name)
	if claim == nil || !awaitsRelease(claim) || c.ofOtherDriver(c.cfg.PV(claim.Spec.VolumeName)) {
		return loop.Done()
	}

	held, result := c.isHeld(logger, claim)
	if held {
		return result
	}

	switch pv, err := c.currentPV(ctx, claim); {
	case err != nil:
		logger.Error(err, "Cannot determine the driver of the source, keeping its finalizer", "PVC", klog.KObj(claim))
		return loop.Requeue()
	case c.ofOtherDriver(pv):
		return loop.Done()
	}

	_, err := cluster.UpdateClaim(ctx, c.cfg.Client, name, claim.UID, func(live *corev1.PersistentVolumeClaim) bool {
		// A clone may have begun while the claim was read, so check again. This also updates result.
		if held, result = c.isHeld(logger, claim); held || !awaitsRelease(live) {
			return false
		}
		logger.V(2).Info("Removing the finalizer of the source", "PVC", klog.KObj(claim))
		live.Finalizers, _ = cluster.RemoveFinalizer(live.Finalizers, wellknown.FinalizerCloneSource)
		return true
	})
	if err != nil && !errors.Is(err, cluster.ErrGone) {
		logger.Error(err, "Cannot remove the finalizer of the source, trying again", "PVC", klog.KObj(claim))
		return loop.Requeue()
	}
	return result
}

// isHeld reports whether the source must keep its finalizer, and when to look again.
func (c *Controller) isHeld(logger klog.Logger, claim *corev1.PersistentVolumeClaim) (bool, loop.Result) {
	hold, err := c.users.Hold(source.ClaimKey(claim.Namespace, claim.Name), claim.DeletionTimestamp)
	switch {
	case err != nil:
		logger.Error(err, "Cannot determine whether a clone needs the source, keeping its finalizer",
			"PVC", klog.KObj(claim))
		return true, loop.Requeue()
	case hold.Claim != nil:
		logger.V(4).Info("Keeping the finalizer of the source: a clone is not bound",
			"PVC", klog.KObj(claim), "clone", klog.KObj(hold.Claim))
		return true, loop.Requeue()
	case hold.Orphan:
		logger.V(4).Info("Keeping the finalizer of the source: it is being cloned",
			"PVC", klog.KObj(claim), "until", hold.Until)
		return true, loop.RequeueAfter(min(orphanPoll, time.Until(hold.Until)))
	}
	return false, loop.Done()
}

// currentPV returns the claim's PV, and asks the API server for one that the cache lacks. With
// --node-deployment, the cache has no PVs of other drivers.
func (c *Controller) currentPV(
	ctx context.Context, claim *corev1.PersistentVolumeClaim,
) (*corev1.PersistentVolume, error) {
	if pv := c.cfg.PV(claim.Spec.VolumeName); pv != nil || claim.Spec.VolumeName == "" {
		return pv, nil
	}
	return (&lookup.Reader{Client: c.cfg.Client}).PV(ctx, claim.Spec.VolumeName)
}

// ofOtherDriver reports whether pv, which may be nil, belongs to another CSI driver. All drivers use
// the same finalizer, but only the sidecar of the volume's driver knows which copies are in progress.
// If a claim has no CSI volume, any driver may remove the finalizer.
func (c *Controller) ofOtherDriver(pv *corev1.PersistentVolume) bool {
	return pv != nil && pv.Spec.CSI != nil && pv.Spec.CSI.Driver != c.cfg.Driver
}

// awaitsRelease reports whether a claim is being deleted and still has the finalizer of a clone source.
func awaitsRelease(claim *corev1.PersistentVolumeClaim) bool {
	return claim.DeletionTimestamp != nil && slices.Contains(claim.Finalizers, wellknown.FinalizerCloneSource)
}
