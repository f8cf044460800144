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

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file gives a pending claim the volume of an earlier claim with the same name. Such volumes
// are called namesakes. rebind.Decide chooses the PersistentVolume, the Rebinder writes the claim
// into its claimRef, and the binder in kube-controller-manager then binds the two.

const (
	// volumeNodePriority is how long other nodes leave a claim to the node of its earlier volume,
	// if the sidecar runs on every node (node deployment).
	volumeNodePriority = 10 * time.Second
	// quietRebindWait is how long a wait for the binder is normal, and so gets no event.
	quietRebindWait = 5 * time.Second
)

// SyncUnassigned processes a claim that names no provisioner yet, because it waits for a node. The
// claim is offered its earlier volume right away. That volume may take up all of the capacity, and
// the scheduler would then never find a node.
func (r *Rebinder) SyncUnassigned(ctx context.Context, uid types.UID) loop.Result {
	claim := r.cachedClaim(r.memory.get(uid).name, uid)
	if claim == nil {
		return loop.Done()
	}
	logger := klog.LoggerWithValues(klog.FromContext(ctx), "PVC", klog.KObj(claim))
	next, _ := r.Offer(klog.NewContext(ctx, logger), claim, r.reader.Cache.Class(volume.ClassName(claim)))
	return next
}

// Offer gives the claim its earlier volume if it can, and must be called before each first attempt
// to create a volume. If provision is false, the claim gets an earlier volume or has to wait, and
// next tells the workqueue when to retry. class may be nil.
func (r *Rebinder) Offer(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) (next loop.Result, provision bool) {
	if !rebind.Applies(r.reader.Settings, class) || !rebind.IsWaiting(claim) {
		return loop.Done(), true
	}

	r.memory.watch(claim)
	cachedFacts := r.cachedRebindFacts(claim, class)
	// While the binder binds a claim, the claim names its volume for a moment. That happens to
	// every claim, so the cache alone decides this case, without an API request.
	leftToBinder := claim.Spec.VolumeName != "" && rebind.Decide(cachedFacts).Action == rebind.Provision
	if leftToBinder || rebind.AwaitsHandover(r.reader.Settings, claim, class) {
		return loop.Done(), true // Settings.Need gives no new volume to a claim in either case.
	}

	if !r.decidesRebind(cachedFacts) {
		return r.yieldToVolumeNode(cachedFacts)
	}
	// If the cache is still trusted and shows that the claim waits for the binder, skip the API reads.
	if decision, waits := r.memory.readingOf(claim.UID).StillWaits(cachedFacts, time.Now()); waits {
		return r.awaitBinder(claim, decision), false
	}
	return r.offerLive(ctx, cachedFacts)
}

// cachedRebindFacts returns the input for rebind.Decide as the caches show it. The cached
// PersistentVolumes lack their size and modes.
func (r *Rebinder) cachedRebindFacts(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) rebind.BindingFacts {
	facts := rebind.BindingFacts{
		Settings:         r.reader.Settings,
		Claim:            claim,
		Class:            class,
		NamespaceCreated: r.memory.get(claim.UID).namespaceCreated,
	}
	for _, pv := range r.reader.CachedNamesakes(claim) {
		facts.Volumes = append(facts.Volumes, rebind.VolumeOf(r.reader.Settings, pv, class, time.Now()))
	}
	return facts
}

// offerLive continues Offer with current objects from the API server.
func (r *Rebinder) offerLive(ctx context.Context, cachedFacts rebind.BindingFacts) (next loop.Result, provision bool) {
	readCtx, cancel := loop.UntilStop(ctx)
	defer cancel()
	claim, decision, err := r.decideRebind(readCtx, cachedFacts.Claim, cachedFacts.Class)
	switch {
	case readCtx.Err() != nil:
		return loop.Requeue(), false // A shutdown has canceled the reads. The next process repeats them.
	case err != nil:
		return r.rebindFailed(ctx, claim, err), false
	case !rebind.IsWaiting(claim): // The claim is bound, being deleted or gone.
		return loop.Done(), false
	}

	r.memory.update(claim.UID, func(w *watchedClaim) {
		w.lastRead = rebind.Reading{At: time.Now(), Cached: cachedFacts, Decision: decision}
	})
	switch decision.Action {
	case rebind.Bind:
		return r.bindEarlier(ctx, claim, decision.PV), false
	case rebind.AwaitHandover, rebind.AwaitRelease, rebind.AwaitBinding:
		return r.awaitBinder(claim, decision), false
	case rebind.AwaitUser:
		return r.rebindFailed(ctx, claim, decision.Cause), false
	case rebind.Provision:
		// The code below prepares for a new volume.
	}

	if err := r.passOver(ctx, claim, decision.PassedOver); err != nil {
		return r.rebindFailed(ctx, claim, err), false
	}
	// The cache may not show yet that Kubernetes has chosen a volume, so the live claim decides.
	return loop.Done(), rebind.IsPending(claim)
}

// decideRebind decides from the objects in the API server, and uses the caches only to learn which
// volumes to read. It also returns the newest known version of the claim. That version is nil only
// if the claim is gone and there is no error.
func (r *Rebinder) decideRebind(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) (*corev1.PersistentVolumeClaim, rebind.Decision, error) {
	facts, err := r.readFacts(ctx, claim, class)
	if err != nil {
		return claim, rebind.Decision{}, fmt.Errorf("look for the volume of an earlier PVC of this name: %w", err)
	}

	// A claim doesn't outlast its namespace, so the namespace needs to be read only once.
	facts.NamespaceCreated = r.memory.get(claim.UID).namespaceCreated
	decision, err := r.reader.DecideRebind(ctx, &facts)
	r.memory.update(claim.UID, func(w *watchedClaim) { w.namespaceCreated = facts.NamespaceCreated })

	// Forbidden means that the sidecar has no permission to read the namespace.
	switch {
	case !apierrors.IsForbidden(err):
		return facts.Claim, decision, err
	case decision.Action == rebind.Provision:
		// The claim wants no earlier volume, which is how a user gets around the missing permission.
		return facts.Claim, decision, nil
	}
	return facts.Claim, decision, errNoNamespaceRight(facts, err)
}

// readFacts reads the earlier volumes that matter to the claim, and then the claim.
func (r *Rebinder) readFacts(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) (rebind.BindingFacts, error) {
	// Get the uncached names first, because a name is forgotten once the cache has its volume.
	uncached := r.UncachedNamesakes(claim)
	names, err := r.reader.NamesakeNames(ctx, claim)
	if err != nil {
		return rebind.BindingFacts{}, err
	}

	// A claim that gets its data from elsewhere, such as a restore, is only warned about its latest
	// earlier volume. The older volumes aren't read, because there can be hundreds.
	if rebind.LeavesEarlierVolumesAlone(claim) && r.reader.Cache.CaughtUp(cluster.PVs) {
		outdated := rebind.Outdated(r.cachedRebindFacts(claim, class))
		newest := slices.DeleteFunc(slices.Clone(names), outdated.Has)
		facts, err := r.reader.RebindFacts(ctx, claim, class, slices.Concat(uncached, newest))
		if err != nil || facts.Claim == nil || rebind.LeavesEarlierVolumesAlone(facts.Claim) {
			return facts, err
		}
		// The claim has changed since it was cached, so all of its volumes matter.
	}
	return r.reader.RebindFacts(ctx, claim, class, slices.Concat(uncached, names))
}

// UncachedNamesakes returns the names of the PersistentVolumes that belong to earlier claims with
// the same name, and that the cache may lack.
func (r *Rebinder) UncachedNamesakes(claim *corev1.PersistentVolumeClaim) (names []string) {
	if name := r.memory.uncachedOf(claimstate.NameOf(claim)); name != "" {
		names = append(names, name)
	}
	return append(names, r.states.SavedFor(claimstate.NameOf(claim))...)
}

// bindEarlier reserves pv for the claim, unless pv has changed since it was read.
func (r *Rebinder) bindEarlier(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume,
) loop.Result {
	if r.reader.OnOtherNode(pv) {
		return r.awaitVolumeNode(ctx, claim, pv)
	}

	_, err := shared.ApplyPatch(ctx, r.reader.Client, pv.Name, rebind.BindPatch(pv, claim))
	// Unless the API server has clearly rejected the patch, the volume may now be reserved.
	if mayHaveArrived := !apierr.Refused(err) && !apierrors.IsConflict(err); mayHaveArrived {
		r.memory.update(claim.UID, func(w *watchedClaim) { w.reservedPV = pv })
	}

	switch lacksPermission := shared.LacksPermission(ctx, r.pvAccess, err); {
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
	decision := rebind.Reserved(pv)
	r.memory.update(claim.UID, func(w *watchedClaim) { w.lastRead.Decision = decision })
	return r.awaitBinder(claim, decision)
}

// awaitBinder requeues a claim that waits for the binder, and records an event if the wait is long.
func (r *Rebinder) awaitBinder(claim *corev1.PersistentVolumeClaim, decision rebind.Decision) loop.Result {
	if left := quietRebindWait - r.memory.waitedFor(claim.UID, decision.Cause.Error()); left > 0 {
		return loop.RequeueAfter(left)
	}
	if event := eventAwaitsVolume(decision.Cause); r.memory.markOnce(claim.UID, event.Message) {
		r.events.Record(claim, event)
	}

	// A change of the PersistentVolume or the claim normally queues the claim. In case a watch is
	// stuck, queue the claim again when the cache is no longer trusted.
	trustedFor := rebind.CacheTrust - time.Since(r.memory.readingOf(claim.UID).At)
	return loop.RequeueAfter(max(trustedFor, time.Second))
}

// rebindFailed logs and records why the claim gets neither an earlier volume nor a new one, and
// requeues it with backoff.
func (r *Rebinder) rebindFailed(ctx context.Context, claim *corev1.PersistentVolumeClaim, err error) loop.Result {
	// Somebody else has changed or removed an object since it was read, which is no failure of the claim.
	if apierrors.IsConflict(err) || apierrors.IsNotFound(err) {
		klog.FromContext(ctx).V(2).Info("Reconsidering the volume of an earlier PVC", "reason", err.Error())
		return loop.Requeue()
	}

	klog.FromContext(ctx).Error(err, "Cannot provision the PVC",
		"class", volume.ClassName(claim), "reason", provisioning.ReasonRebind)
	r.metrics.AttemptFailed(claim, provisioning.ReasonRebind)
	r.events.Record(claim, provisioning.EventFailed(err))
	return loop.Requeue()
}

// passOver prepares for a claim to get a new volume although it has earlier ones. It copies the
// claim's opt-out, if any, to those volumes, and warns of the ones that the user may have expected.
func (r *Rebinder) passOver(ctx context.Context, claim *corev1.PersistentVolumeClaim, volumes []rebind.PassedOver) error {
	for _, v := range volumes {
		if v.Reason != rebind.ClaimOptsOut {
			continue
		}
		// The patch also fails if another process has just given the volume to this claim.
		_, err := shared.ApplyPatch(ctx, r.reader.Client, v.PV.Name, rebind.OptOutPatch(v.PV))
		if apierrors.IsForbidden(err) {
			r.warnOnce(claim, v.PV, eventNotExcluded(v.PV, err))
		} else if err != nil {
			return err
		}
	}

	for _, v := range rebind.Unexpected(volumes) {
		r.warnOnce(claim, v.PV, eventPassedOver(v))
	}

	// In node deployment, the nodes of the earlier volumes get here too, but must not count the claim.
	provisionsHere := r.reader.Node == "" || volume.SelectedNode(claim) == r.reader.Node
	if len(volumes) > 0 && provisionsHere {
		r.countPassedOver(claim)
	}
	return nil
}

// warnOnce records the event and returns true, unless the claim has already had an event about pv.
func (r *Rebinder) warnOnce(
	claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, event provisioning.Event,
) bool {
	isNew := r.memory.markOnce(claim.UID, "warned of "+pv.Name)
	if isNew {
		r.events.Record(claim, event)
	}
	return isNew
}

func (r *Rebinder) countPassedOver(claim *corev1.PersistentVolumeClaim) {
	if r.memory.markOnce(claim.UID, resultPassedOver) {
		r.metrics.Results.WithLabelValues(resultPassedOver).Inc()
	}
}

// decidesRebind reports whether this instance asks the API server about the claim's earlier volumes. In
// node deployment, a node does so only if it has such a volume or is selected for the claim.
func (r *Rebinder) decidesRebind(cachedFacts rebind.BindingFacts) bool {
	isHere := func(v rebind.PVWithDelay) bool { return !r.reader.OnOtherNode(v.PV) }
	return r.reader.Node == "" || volume.SelectedNode(cachedFacts.Claim) == r.reader.Node ||
		slices.ContainsFunc(cachedFacts.Volumes, isHere)
}

// yieldToVolumeNode keeps this node from contending for a claim that is likely to get its earlier
// volume on another node. The other node may be gone, so this node waits only for a limited time.
// Whichever node is selected after that wait decides again, and tells the user.
func (r *Rebinder) yieldToVolumeNode(facts rebind.BindingFacts) (next loop.Result, provision bool) {
	if len(facts.Volumes) == 0 || rebind.Decide(facts).Action == rebind.Provision {
		return loop.Done(), true
	}
	if left := volumeNodePriority - r.memory.waitedFor(facts.Claim.UID, "yield"); left > 0 {
		return loop.RequeueAfter(left), false
	}
	return loop.Done(), true
}

// awaitVolumeNode makes the claim wait until the sidecar on the node of pv reserves pv for the claim.
// No other node may reserve pv. If the node of pv were lost, the claim would be stuck with its volume.
func (r *Rebinder) awaitVolumeNode(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume,
) loop.Result {
	if left := volumeNodePriority - r.memory.waitedFor(claim.UID, pv.Name); left > 0 {
		return loop.RequeueAfter(left)
	}
	return r.rebindFailed(ctx, claim, fmt.Errorf(
		"the PVC is waiting for the sidecar on the node of its earlier volume, %s. Start that sidecar. %s",
		pv.Name, rebind.FreshVolumeAdvice(claim)))
}

// rbacAdvice is the advice that follows the name of a missing permission. It doesn't name one of
// our manifests, which wouldn't help somebody who uses a Helm chart.
var rbacAdvice = "To print the RBAC rules, an administrator can run this with the NAME and NAMESPACE of the sidecar's Deployment: " +
	hint.Command(hint.PrintRights())

func errNoNamespaceRight(facts rebind.BindingFacts, err error) error {
	var names []string
	for _, v := range facts.Volumes {
		names = append(names, v.PV.Name)
	}
	return fmt.Errorf("the sidecar needs permission to get namespaces. The PVC gets its earlier volume %v only if that is not "+
		"older than the namespace. %s. %s. The API server returned: %w",
		names, rbacAdvice, rebind.FreshVolumeAdvice(facts.Claim), err)
}

func errNoPatchRight(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, err error) error {
	return fmt.Errorf("the sidecar needs permission to patch persistentvolumes. Without it, the PVC cannot get its earlier volume %s. "+
		"%s. %s. The API server returned: %w", pv.Name, rbacAdvice, rebind.FreshVolumeAdvice(claim), err)
}

func errPatchRejected(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, err error) error {
	return fmt.Errorf("the PVC cannot get its earlier volume %s while the API server rejects the change of its claimRef. "+
		"%s. The API server returned: %w", pv.Name, rebind.FreshVolumeAdvice(claim), err)
}

func eventAwaitsVolume(cause error) provisioning.Event {
	return provisioning.Event{
		Type:    corev1.EventTypeNormal,
		Reason:  wellknown.EventWaitForEarlierVolume,
		Message: fmt.Sprintf("Waiting for the volume of an earlier PVC: %v", cause),
	}
}

// The Warnings below set FromProvisioner, so their event source differs from that of failed
// attempts. With the same source, the spam filter could drop them after many failures.

func eventPassedOver(v rebind.PassedOver) provisioning.Event {
	return provisioning.Event{
		Type:            corev1.EventTypeWarning,
		Reason:          wellknown.EventVolumeNotRebound,
		FromProvisioner: true,
		Secondary:       true,
		Message:         fmt.Sprintf("The PVC gets a new volume. %s", v.Warning()),
	}
}

func eventNotExcluded(pv *corev1.PersistentVolume, err error) provisioning.Event {
	return provisioning.Event{
		Type:            corev1.EventTypeWarning,
		Reason:          wellknown.EventVolumeNotRebound,
		FromProvisioner: true,
		Secondary:       true,
		Message: fmt.Sprintf("The PVC gets a new, empty volume, as requested. The next PVC of this name will find two volumes, "+
			"unless an administrator annotates PersistentVolume %s with %s=%s before that: %v",
			pv.Name, wellknown.AnnRebind, rebind.Never, err),
	}
}

// Circumstances returns what is known about a pending claim that may get an earlier volume.
func (r *Rebinder) Circumstances(claim types.UID) rebind.Circumstances {
	return rebind.Circumstances{
		HasOperation:     r.states.HasOperation(claim),
		NamespaceCreated: r.memory.get(claim).namespaceCreated,
	}
}
