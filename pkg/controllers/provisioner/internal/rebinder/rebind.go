package rebinder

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

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/pvpatch"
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

// SyncUnassigned processes a claim that names no provisioner yet, because it waits for a node. It must not wait for
// that to get its earlier volume, which may have taken all the room that the scheduler looks for.
func (r *Rebinder) SyncUnassigned(ctx context.Context, uid types.UID) loop.Result {
	claim := r.cachedClaim(r.memory.get(uid).name, uid)
	if claim == nil {
		return loop.Done()
	}
	logger := klog.LoggerWithValues(klog.FromContext(ctx), "PVC", klog.KObj(claim))
	next, _ := r.Offer(klog.NewContext(ctx, logger), claim, r.reader.Cache.Class(volume.ClassName(claim)))
	return next
}

// Offer must precede each first attempt to create a volume. If it returns false for provision, the claim gets an
// earlier volume or waits, and next is the result for its key. class may be nil.
func (r *Rebinder) Offer(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) (next loop.Result, provision bool) {
	if !rebind.Applies(r.reader.Settings, class) || !rebind.IsWaiting(claim) {
		return loop.Done(), true
	}
	r.memory.watch(claim)
	cached := r.cachedRebindFacts(claim, class)
	// Each claim names its volume for a moment while it is being bound, which must cost no request.
	leftToBinder := claim.Spec.VolumeName != "" && rebind.Decide(cached).Action == rebind.Provision
	if leftToBinder || rebind.AwaitsHandover(r.reader.Settings, claim, class) {
		return loop.Done(), true // Neither claim is one that Settings.Need gives a new volume.
	}
	if !r.decidesRebind(cached) {
		return r.yieldToVolumeNode(cached)
	}
	if d, waits := r.memory.readingOf(claim.UID).StillWaits(cached, time.Now()); waits {
		return r.awaitBinder(claim, d), false
	}
	return r.offerLive(ctx, cached)
}

// cachedRebindFacts returns the facts as the caches have them, which lack the size and the modes of volumes.
func (r *Rebinder) cachedRebindFacts(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) rebind.Facts {
	f := rebind.Facts{Settings: r.reader.Settings, Claim: claim, Class: class}
	f.NamespaceCreated = r.memory.get(claim.UID).namespaceCreated
	for _, pv := range r.reader.CachedNamesakes(claim) {
		f.Volumes = append(f.Volumes, rebind.VolumeOf(r.reader.Settings, pv, class, time.Now()))
	}
	return f
}

// offerLive is Offer for a claim about which the API server must be asked.
func (r *Rebinder) offerLive(ctx context.Context, cached rebind.Facts) (next loop.Result, provision bool) {
	reading, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	claim, d, err := r.decideRebind(reading, cached.Claim, cached.Class)
	switch {
	case reading.Err() != nil:
		return loop.Requeue(), false // the stop has canceled the requests; the next process repeats them
	case err != nil:
		return r.rebindFailed(ctx, claim, err), false
	case !rebind.IsWaiting(claim):
		return loop.Done(), false
	}
	r.memory.update(claim.UID, func(w *watchedClaim) { w.reading = rebind.Reading{At: time.Now(), Cached: cached, Decision: d} })
	switch d.Action {
	case rebind.Bind:
		return r.bindEarlier(ctx, claim, d.PV), false
	case rebind.AwaitHandover, rebind.AwaitRelease, rebind.AwaitBinding:
		return r.awaitBinder(claim, d), false
	case rebind.AwaitUser:
		return r.rebindFailed(ctx, claim, d.Cause), false
	case rebind.Provision:
	}
	if err := r.passOver(ctx, claim, d.PassedOver); err != nil {
		return r.rebindFailed(ctx, claim, err), false
	}
	return loop.Done(), rebind.IsPending(claim) // The cache may not show yet that Kubernetes has chosen a volume.
}

// decideRebind decides with the objects of the API server; the caches only tell which volumes to read. It also returns
// the newest known version of the claim, which is nil only if that is gone and there is no error.
func (r *Rebinder) decideRebind(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) (*corev1.PersistentVolumeClaim, rebind.Decision, error) {
	f, err := r.readFacts(ctx, claim, class)
	if err != nil {
		return claim, rebind.Decision{}, fmt.Errorf("look for the volume of an earlier PVC of this name: %w", err)
	}
	f.NamespaceCreated = r.memory.get(claim.UID).namespaceCreated // A claim does not outlast its namespace.
	d, err := r.reader.DecideRebind(ctx, &f)
	r.memory.update(claim.UID, func(w *watchedClaim) { w.namespaceCreated = f.NamespaceCreated })
	switch {
	case !apierrors.IsForbidden(err):
		return f.Claim, d, err
	case d.Action == rebind.Provision: // The claim wants no earlier volume, which is the way out of a missing right.
		return f.Claim, d, nil
	}
	return f.Claim, d, errNoNamespaceRight(f, err)
}

// readFacts reads the earlier volumes that matter to the claim, and then the claim.
func (r *Rebinder) readFacts(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) (rebind.Facts, error) {
	recent := r.UncachedNamesakes(claim) // first: they are forgotten when the cache has them
	names, err := r.reader.NamesakeNames(ctx, claim)
	if err != nil {
		return rebind.Facts{}, err
	}

	if rebind.LeavesEarlierVolumesAlone(claim) && r.reader.Cache.CaughtUp(cluster.PVs) {
		outdated := rebind.Outdated(r.cachedRebindFacts(claim, class))
		newest := slices.DeleteFunc(slices.Clone(names), outdated.Has)
		f, err := r.reader.RebindFacts(ctx, claim, class, slices.Concat(recent, newest))
		if err != nil || f.Claim == nil || rebind.LeavesEarlierVolumesAlone(f.Claim) {
			return f, err
		}
		// The claim has changed since it was cached, so all of its volumes matter.
	}
	return r.reader.RebindFacts(ctx, claim, class, slices.Concat(recent, names))
}

// UncachedNamesakes returns the names of PersistentVolumes of earlier claims of this name that the cache may lack.
func (r *Rebinder) UncachedNamesakes(claim *corev1.PersistentVolumeClaim) (names []string) {
	if name := r.memory.uncachedOf(claimstate.NameOf(claim)); name != "" {
		names = append(names, name)
	}
	return append(names, r.states.SavedFor(claimstate.NameOf(claim))...)
}

// bindEarlier reserves pv for the claim, unless it has changed since it was read. kube-controller-manager does the rest.
func (r *Rebinder) bindEarlier(ctx context.Context, claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) loop.Result {
	if r.reader.OnOtherNode(pv) {
		return r.awaitVolumeNode(ctx, claim, pv)
	}
	err := shared.PatchPV(ctx, r.reader.Client, pv.Name, rebind.BindPatch(pv, claim))
	if mayHaveArrived := !apierr.Refused(err) && !apierrors.IsConflict(err); mayHaveArrived {
		r.memory.update(claim.UID, func(w *watchedClaim) { w.given = pv })
	}
	switch lacksPermission := pvpatch.LacksPermission(ctx, r.pvAccess, err); {
	case lacksPermission:
		return r.rebindFailed(ctx, claim, errNoPatchRight(claim, pv, err))
	case apierrors.IsForbidden(err):
		return r.rebindFailed(ctx, claim, errPatchRejected(claim, pv, err))
	case err != nil:
		return r.rebindFailed(ctx, claim, err)
	}
	klog.FromContext(ctx).Info("Reserved the volume of an earlier PVC of the same name",
		"PV", klog.KObj(pv), "volumeHandle", r.reader.HandleOf(pv))
	r.metrics.ForgetFailure(claim.UID)
	d := rebind.Reserved(pv)
	r.memory.update(claim.UID, func(w *watchedClaim) { w.reading.Decision = d })
	return r.awaitBinder(claim, d)
}

// awaitBinder waits for kube-controller-manager, and says so if that takes long. A change of the PersistentVolume or
// the claim queues the claim; the timer is for a watch that is stuck.
func (r *Rebinder) awaitBinder(claim *corev1.PersistentVolumeClaim, d rebind.Decision) loop.Result {
	if left := quietRebindWait - r.memory.since(claim.UID, d.Cause.Error()); left > 0 {
		return loop.RequeueAfter(left)
	}
	if event := eventAwaitsVolume(d.Cause); r.memory.firstTime(claim.UID, event.Message) {
		r.events.Record(claim, event)
	}
	trusted := rebind.CacheTrust - time.Since(r.memory.readingOf(claim.UID).At)
	return loop.RequeueAfter(max(trusted, time.Second))
}

// rebindFailed tells why the claim gets neither an earlier volume nor a new one, and returns when to try again.
func (r *Rebinder) rebindFailed(ctx context.Context, claim *corev1.PersistentVolumeClaim, err error) loop.Result {
	// Somebody else has changed or removed an object since it was read, which is no failure of the claim.
	if apierrors.IsConflict(err) || apierrors.IsNotFound(err) {
		klog.FromContext(ctx).V(2).Info("Reconsidering the volume of an earlier PVC", "reason", err.Error())
		return loop.Requeue()
	}
	klog.FromContext(ctx).Error(err, "Cannot provision the PVC", "class", volume.ClassName(claim), "reason", provisioning.ReasonRebind)
	r.metrics.AttemptFailed(claim, provisioning.ReasonRebind)
	r.events.Record(claim, provisioning.EventFailed(err))
	return loop.Requeue()
}

// passOver prepares a claim for a new volume although there are earlier ones.
func (r *Rebinder) passOver(ctx context.Context, claim *corev1.PersistentVolumeClaim, volumes []rebind.PassedOver) error {
	for _, v := range volumes {
		if v.Reason != rebind.ClaimOptsOut {
			continue
		}
		// The patch also fails if another process has just given the volume to this claim.
		err := shared.PatchPV(ctx, r.reader.Client, v.PV.Name, rebind.OptOutPatch(v.PV))
		if apierrors.IsForbidden(err) {
			r.warnOnce(claim, v.PV, eventNotExcluded(v.PV, err))
		} else if err != nil {
			return err
		}
	}
	for _, v := range rebind.Unexpected(volumes) {
		r.warnOnce(claim, v.PV, eventPassedOver(v))
	}
	// In node deployment, the nodes of the earlier volumes come here too.
	provisionsHere := r.reader.Node == "" || volume.SelectedNode(claim) == r.reader.Node
	if len(volumes) > 0 && provisionsHere {
		r.countPassedOver(claim)
	}
	return nil
}

// warnOnce records the event unless the claim has had one about pv, and reports whether it did.
func (r *Rebinder) warnOnce(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, event provisioning.Event) bool {
	isNew := r.memory.firstTime(claim.UID, "warned of "+pv.Name)
	if isNew {
		r.events.Record(claim, event)
	}
	return isNew
}

func (r *Rebinder) countPassedOver(claim *corev1.PersistentVolumeClaim) {
	if r.memory.firstTime(claim.UID, resultPassedOver) {
		r.metrics.Results.WithLabelValues(resultPassedOver).Inc()
	}
}

// decidesRebind reports whether this instance asks the API server about the claim's earlier volumes. In node deployment
// only those do that have such a volume, or are about to create a new one.
func (r *Rebinder) decidesRebind(cached rebind.Facts) bool {
	isHere := func(v rebind.Volume) bool { return !r.reader.OnOtherNode(v.PV) }
	return r.reader.Node == "" || volume.SelectedNode(cached.Claim) == r.reader.Node || slices.ContainsFunc(cached.Volumes, isHere)
}

// yieldToVolumeNode keeps this node from contending for a claim that is likely to get a volume on another one. That
// node may be gone, so the wait ends. The node that is then selected decides anew, and tells the user.
func (r *Rebinder) yieldToVolumeNode(f rebind.Facts) (next loop.Result, provision bool) {
	if len(f.Volumes) == 0 || rebind.Decide(f).Action == rebind.Provision {
		return loop.Done(), true
	}
	if left := volumeNodePriority - r.memory.since(f.Claim.UID, "yield"); left > 0 {
		return loop.RequeueAfter(left), false
	}
	return loop.Done(), true
}

// awaitVolumeNode waits until the node of pv gives it to the claim. A claim that is bound to the volume of a lost node
// would have no way out, so no other node does that.
func (r *Rebinder) awaitVolumeNode(ctx context.Context, claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) loop.Result {
	if left := volumeNodePriority - r.memory.since(claim.UID, pv.Name); left > 0 {
		return loop.RequeueAfter(left)
	}
	return r.rebindFailed(ctx, claim, fmt.Errorf("the PVC is waiting for the sidecar on the node of its earlier volume, %s. Start that sidecar. %s", pv.Name, rebind.FreshVolumeAdvice(claim)))
}

// printsRights follows the name of a missing permission. The name of one of our manifests would not help the user of a chart.
var printsRights = "To print the RBAC rules, an administrator can run this with the NAME and NAMESPACE of the sidecar's Deployment: " +
	hint.Command(hint.PrintRights())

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

func errPatchRejected(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, err error) error {
	return fmt.Errorf("the PVC cannot get its earlier volume %s while the API server rejects the change of its claimRef. "+
		"%s. The API server returned: %w", pv.Name, rebind.FreshVolumeAdvice(claim), err)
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
			"unless an administrator annotates PersistentVolume %s with %s=%s before that: %v", pv.Name, wellknown.AnnRebind, rebind.Never, err)}
}

// Circumstances returns what is known about a pending claim that may get an earlier volume.
func (r *Rebinder) Circumstances(claim types.UID) rebind.Circumstances {
	return rebind.Circumstances{HasOperation: r.states.HasOperation(claim), NamespaceCreated: r.memory.get(claim).namespaceCreated}
}
