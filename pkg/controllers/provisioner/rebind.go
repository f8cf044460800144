package provisioner

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// This file gives a claim the volume of an earlier claim of its name, as rebind.Decide says.

const (
	// volumeNodePriority is how long other nodes leave a claim to the node of its earlier volume, in node deployment.
	volumeNodePriority = 10 * time.Second
	// quietRebindWait is how long a claim waits for kube-controller-manager without an event. Short waits are normal.
	quietRebindWait = 5 * time.Second
)

// syncUnassigned processes a claim that names no provisioner yet, because it waits for a node. It must not wait for
// that to get its earlier volume, which may have taken all the room that the scheduler looks for.
func (c *Controller) syncUnassigned(ctx context.Context, uid types.UID) loop.Result {
	claim := c.cachedClaim(c.rebinds.get(uid).name, uid)
	if claim == nil {
		return loop.Done()
	}
	next, _ := c.rebind(withClaim(ctx, klog.KObj(claim)), claim, c.cache.Class(volume.ClassName(claim)))
	return next
}

// rebind must precede each first attempt to create a volume. If it returns false for provision, the claim gets an
// earlier volume or waits, and next is the result for its key. class may be nil.
func (c *Controller) rebind(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) (next loop.Result, provision bool) {
	if !rebind.Applies(c.settings, class) || !rebind.IsWaiting(claim) {
		return loop.Done(), true
	}
	c.rebinds.watch(claim, c.cachedClaim)
	cached := c.cachedRebindFacts(claim, class)
	// Each claim names its volume for a moment while it is being bound, which must cost no request.
	leftToBinder := claim.Spec.VolumeName != "" && rebind.Decide(cached).Action == rebind.Provision
	if leftToBinder || rebind.AwaitsHandover(c.settings, claim, class) {
		return loop.Done(), true // Neither claim is one that Settings.Need gives a new volume.
	}
	if !c.decidesRebind(cached) {
		return c.yieldToVolumeNode(cached)
	}
	if d, waits := c.rebinds.readingOf(claim.UID).StillWaits(cached, time.Now()); waits {
		return c.awaitBinder(claim, d), false
	}
	return c.rebindLive(ctx, cached)
}

// cachedRebindFacts returns the facts as the caches have them, which lack the size and the modes of volumes.
func (c *Controller) cachedRebindFacts(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) rebind.Facts {
	f := rebind.Facts{Settings: c.settings, Claim: claim, Class: class}
	f.NamespaceCreated = c.rebinds.get(claim.UID).namespaceCreated
	for _, pv := range c.reader.CachedNamesakes(claim) {
		f.Volumes = append(f.Volumes, rebind.VolumeOf(c.settings, pv, class, time.Now()))
	}
	return f
}

// rebindLive is rebind for a claim about which the API server must be asked.
func (c *Controller) rebindLive(ctx context.Context, cached rebind.Facts) (next loop.Result, provision bool) {
	reading, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	claim, d, err := c.decideRebind(reading, cached.Claim, cached.Class)
	switch {
	case reading.Err() != nil:
		return loop.Requeue(), false // the stop has canceled the requests; the next process repeats them
	case err != nil:
		return c.rebindFailed(ctx, claim, err), false
	case !rebind.IsWaiting(claim):
		return loop.Done(), false
	}
	c.rebinds.update(claim.UID, func(w *watchedClaim) { w.reading = rebind.Reading{At: time.Now(), Cached: cached, Decision: d} })
	switch d.Action {
	case rebind.Bind:
		return c.bindEarlier(ctx, claim, d.PV), false
	case rebind.AwaitHandover, rebind.AwaitRelease, rebind.AwaitBinding:
		return c.awaitBinder(claim, d), false
	case rebind.AwaitUser:
		return c.rebindFailed(ctx, claim, d.Cause), false
	case rebind.Provision:
	}
	if err := c.passOver(ctx, claim, d.PassedOver); err != nil {
		return c.rebindFailed(ctx, claim, err), false
	}
	return loop.Done(), rebind.IsPending(claim) // The cache may not show yet that Kubernetes has chosen a volume.
}

// decideRebind decides with the objects of the API server; the caches supply only the names of volumes. It also returns
// the newest known version of the claim, which is nil only if that is gone and there is no error.
func (c *Controller) decideRebind(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) (*corev1.PersistentVolumeClaim, rebind.Decision, error) {
	recent := c.uncachedNamesakes(claim) // first: they are forgotten when the cache has them
	names, err := c.reader.NamesakeNames(ctx, claim)
	var f rebind.Facts
	if err == nil {
		f, err = c.reader.RebindFacts(ctx, claim, class, slices.Concat(recent, names))
	}
	if err != nil {
		return claim, rebind.Decision{}, fmt.Errorf("look for the volume of an earlier PVC of this name: %w", err)
	}
	f.NamespaceCreated = c.rebinds.get(claim.UID).namespaceCreated // A claim does not outlast its namespace.
	d, err := c.reader.DecideRebind(ctx, &f)
	c.rebinds.update(claim.UID, func(w *watchedClaim) { w.namespaceCreated = f.NamespaceCreated })
	switch {
	case !apierrors.IsForbidden(err):
		return f.Claim, d, err
	case d.Action == rebind.Provision: // The claim wants no earlier volume, which is the way out of a missing right.
		return f.Claim, d, nil
	}
	return f.Claim, d, errNoNamespaceRight(f, err)
}

// uncachedNamesakes returns the names of PersistentVolumes of earlier claims of this name that the cache may lack.
func (c *Controller) uncachedNamesakes(claim *corev1.PersistentVolumeClaim) (names []string) {
	if name := c.rebinds.uncachedOf(claimstate.NameOf(claim)); name != "" {
		names = append(names, name)
	}
	return append(names, c.states.SavedFor(claimstate.NameOf(claim))...)
}

// bindEarlier reserves pv for the claim, unless it has changed since it was read. kube-controller-manager does the rest.
func (c *Controller) bindEarlier(ctx context.Context, claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) loop.Result {
	if c.reader.OnOtherNode(pv) {
		return c.awaitVolumeNode(ctx, claim, pv)
	}
	err := shared.PatchPV(ctx, c.client, pv.Name, rebind.BindPatch(pv, claim))
	if mayHaveArrived := !apierr.Refused(err) && !apierrors.IsConflict(err); mayHaveArrived {
		c.rebinds.update(claim.UID, func(w *watchedClaim) { w.given = pv })
	}
	switch {
	case apierrors.IsForbidden(err):
		return c.rebindFailed(ctx, claim, errNoPatchRight(claim, pv, err))
	case err != nil:
		return c.rebindFailed(ctx, claim, err)
	}
	klog.FromContext(ctx).Info("Reserved the volume of an earlier PVC of the same name",
		"PV", klog.KObj(pv), "volumeHandle", c.reader.HandleOf(pv))
	c.metrics.failing.remove(claim.UID)
	d := rebind.Reserved(pv)
	c.rebinds.update(claim.UID, func(w *watchedClaim) { w.reading.Decision = d })
	return c.awaitBinder(claim, d)
}

// awaitBinder waits for kube-controller-manager, and says so if that takes long. A change of the PersistentVolume or
// the claim queues the claim; the timer is for a watch that is stuck.
func (c *Controller) awaitBinder(claim *corev1.PersistentVolumeClaim, d rebind.Decision) loop.Result {
	if left := quietRebindWait - c.rebinds.since(claim.UID, d.Cause.Error()); left > 0 {
		return loop.RequeueAfter(left)
	}
	if event := eventAwaitsVolume(d.Cause); c.rebinds.firstTime(claim.UID, event.Message) {
		c.events.Record(claim, event)
	}
	trusted := rebind.CacheTrust - time.Since(c.rebinds.readingOf(claim.UID).At)
	return loop.RequeueAfter(max(trusted, recheckAfter))
}

// rebindFailed tells why the claim gets neither an earlier volume nor a new one, and returns when to try again.
func (c *Controller) rebindFailed(ctx context.Context, claim *corev1.PersistentVolumeClaim, err error) loop.Result {
	// Somebody else has changed or removed an object since it was read, which is no failure of the claim.
	if apierrors.IsConflict(err) || apierrors.IsNotFound(err) {
		klog.FromContext(ctx).V(2).Info("Reconsidering the volume of an earlier PVC", "reason", err.Error())
		return loop.Requeue()
	}
	klog.FromContext(ctx).Error(err, "Cannot provision the PVC", "class", volume.ClassName(claim), "reason", provisioning.ReasonRebind)
	c.metrics.attemptFailed(claim, provisioning.ReasonRebind)
	c.events.Record(claim, provisioning.EventFailed(err))
	return loop.Requeue()
}

// passOver prepares a claim for a new volume although there are earlier ones.
func (c *Controller) passOver(ctx context.Context, claim *corev1.PersistentVolumeClaim, volumes []rebind.PassedOver) error {
	for _, v := range volumes {
		if v.Reason != rebind.ClaimOptsOut {
			continue
		}
		// The patch also fails if another process has just given the volume to this claim.
		err := shared.PatchPV(ctx, c.client, v.PV.Name, rebind.OptOutPatch(v.PV))
		if apierrors.IsForbidden(err) {
			c.warnOnce(claim, v.PV, eventNotExcluded(v.PV, err))
		} else if err != nil {
			return err
		}
	}
	for _, v := range rebind.Unexpected(volumes) {
		c.warnOnce(claim, v.PV, eventPassedOver(v))
	}
	// In node deployment, the nodes of the earlier volumes come here too.
	provisionsHere := c.node == "" || volume.SelectedNode(claim) == c.node
	if len(volumes) > 0 && provisionsHere {
		c.countPassedOver(claim)
	}
	return nil
}

// warnOnce records the event unless the claim has had one about pv, and reports whether it did.
func (c *Controller) warnOnce(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, event provisioning.Event) bool {
	isNew := c.rebinds.firstTime(claim.UID, "warned of "+pv.Name)
	if isNew {
		c.events.Record(claim, event)
	}
	return isNew
}

func (c *Controller) countPassedOver(claim *corev1.PersistentVolumeClaim) {
	if c.rebinds.firstTime(claim.UID, resultPassedOver) {
		c.metrics.rebinds.WithLabelValues(resultPassedOver).Inc()
	}
}

// decidesRebind reports whether this instance asks the API server about the claim's earlier volumes. In node deployment
// only those do that have such a volume, or are about to create a new one.
func (c *Controller) decidesRebind(cached rebind.Facts) bool {
	isHere := func(v rebind.Volume) bool { return !c.reader.OnOtherNode(v.PV) }
	return c.node == "" || volume.SelectedNode(cached.Claim) == c.node || slices.ContainsFunc(cached.Volumes, isHere)
}

// yieldToVolumeNode keeps this node from contending for a claim that is likely to get a volume on another one. That
// node may be gone, so the wait ends. The node that is then selected decides anew, and tells the user.
func (c *Controller) yieldToVolumeNode(f rebind.Facts) (next loop.Result, provision bool) {
	if len(f.Volumes) == 0 || rebind.Decide(f).Action == rebind.Provision {
		return loop.Done(), true
	}
	if left := volumeNodePriority - c.rebinds.since(f.Claim.UID, "yield"); left > 0 {
		return loop.RequeueAfter(left), false
	}
	return loop.Done(), true
}

// awaitVolumeNode waits until the node of pv gives it to the claim. A claim that is bound to the volume of a lost node
// would have no way out, so no other node does that.
func (c *Controller) awaitVolumeNode(ctx context.Context, claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) loop.Result {
	if left := volumeNodePriority - c.rebinds.since(claim.UID, pv.Name); left > 0 {
		return loop.RequeueAfter(left)
	}
	return c.rebindFailed(ctx, claim, fmt.Errorf("the PVC is waiting for the sidecar on the node of its earlier volume, %s. Start that sidecar. %s", pv.Name, rebind.FreshVolumeAdvice(claim)))
}

// Circumstances returns what this controller knows about a pending claim that may get an earlier volume. It sends no
// request. Safe for concurrent use.
func (c *Controller) Circumstances(claim types.UID) rebind.Circumstances {
	return rebind.Circumstances{HasOperation: c.states.HasOperation(claim), NamespaceCreated: c.rebinds.get(claim).namespaceCreated}
}

// printsRights follows the name of a missing permission. The name of one of our manifests would not help the user of a chart.
var printsRights = "To print the RBAC rules, run: " + hint.Plugin("check deploy/NAME --print-rights")

func errNoNamespaceRight(f rebind.Facts, err error) error {
	var names []string
	for _, v := range f.Volumes {
		names = append(names, v.PV.Name)
	}
	return fmt.Errorf("the sidecar needs permission to get namespaces. The PVC gets its earlier volume %v only if that is not "+
		"older than the namespace. %s. %s. The API server returned: %w", names, printsRights, rebind.FreshVolumeAdvice(f.Claim), err)
}

func errNoPatchRight(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, err error) error {
	return fmt.Errorf("the sidecar needs permission to patch persistentvolumes. Without it, the PVC cannot get its earlier volume %s. "+
		"%s. %s. The API server returned: %w", pv.Name, printsRights, rebind.FreshVolumeAdvice(claim), err)
}

func eventAwaitsVolume(cause error) provisioning.Event {
	return provisioning.Event{Type: corev1.EventTypeNormal, Reason: "WaitForEarlierVolume", Message: fmt.Sprintf(
		"Waiting for the volume of an earlier PVC: %v", cause)}
}

// The warnings below have the other source, so that many failures before them do not get them dropped as spam.

func eventPassedOver(v rebind.PassedOver) provisioning.Event {
	return provisioning.Event{Type: corev1.EventTypeWarning, Reason: "VolumeNotRebound", FromProvisioner: true, Secondary: true,
		Message: fmt.Sprintf("The PVC gets a new volume. %s", v.Warning())}
}

func eventNotExcluded(pv *corev1.PersistentVolume, err error) provisioning.Event {
	return provisioning.Event{Type: corev1.EventTypeWarning, Reason: "VolumeNotRebound", FromProvisioner: true, Secondary: true,
		Message: fmt.Sprintf("The PVC gets a new, empty volume, as requested. The next PVC of this name will find two volumes, "+
			"unless you annotate PersistentVolume %s with %s=%s: %v", pv.Name, wellknown.AnnRebind, rebind.Never, err)}
}
