package provisioner

import (
	"cmp"
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file queues and remembers the claims of classes that rebind or have a delete delay.

// uncachedFor is how long at least the name of a deleted claim's PersistentVolume is kept, for a cache that lags.
const uncachedFor = 15 * time.Minute

// waitingClaims is implemented by Informers that also find the claims which name no provisioner yet. With any other, a
// claim gets its earlier volume only when it is handed over to this driver.
type waitingClaims interface {
	OnWaitingClaim(cluster.Handler[*corev1.PersistentVolumeClaim]) (synced func() bool, err error)
	WaitingClaimsOf(class string) []*corev1.PersistentVolumeClaim
}

var _ waitingClaims = (*cluster.Informers)(nil)

// onRebindingClass queues the pending claims of a class that rebinds, or did so before the change. Until a class
// rebinds or has a delay, the claims of other drivers cost no handler.
func (c *Controller) onRebindingClass(ctx context.Context, old, now *storagev1.StorageClass) {
	informers, ok := c.informers.(waitingClaims)
	if !ok || !rebind.KeepsVolumes(c.settings, old) && !rebind.KeepsVolumes(c.settings, now) {
		return
	}
	c.rebinds.listening.Do(func() {
		if _, err := informers.OnWaitingClaim(c.onWaitingClaim); err != nil {
			klog.FromContext(ctx).V(2).Info("Not watching pending PVCs, the caches have stopped", "reason", err.Error())
		}
	})
	if !rebind.Applies(c.settings, old) && !rebind.Applies(c.settings, now) {
		return
	}
	c.rebinds.inUse.Store(true)
	for _, claim := range informers.WaitingClaimsOf(cmp.Or(now, old).Name) {
		c.queueRebinding(claim)
	}
}

// onWaitingClaim queues a claim that has become Bound, and those that onClaim leaves out: they name a volume, another
// node, or no provisioner yet.
func (c *Controller) onWaitingClaim(old, now *corev1.PersistentVolumeClaim) {
	if now == nil {
		c.rebinds.forget(old.UID)
		return
	}
	selected := volume.SelectedNode(now)
	ofOtherNode := c.node != "" && selected != "" && selected != c.node
	switch {
	case rebind.IsBound(now):
		c.onBound(old)
	case ofOtherNode, !c.settings.Ours(now), now.Spec.VolumeName != "":
		c.wakeRebinding(now)
	}
}

// onBound queues a claim for concludeRebind. before is its last version that was not Bound.
func (c *Controller) onBound(before *corev1.PersistentVolumeClaim) {
	if rebind.KeepsVolumes(c.settings, c.cache.Class(volume.ClassName(before))) {
		c.rebinds.watch(before, c.cachedClaim)
	}
	if c.rebinds.update(before.UID, func(w *watchedClaim) { w.beforeBound = before }) {
		c.claims.Add(before.UID)
	}
}

// wakeNamesakes queues the claims that may get a PersistentVolume which has changed, or may have waited for it.
func (c *Controller) wakeNamesakes(old, now *corev1.PersistentVolume) {
	if !c.rebinds.inUse.Load() { // onRebindingClass queues all claims when that changes.
		return
	}
	if isResync := old == now; !isResync {
		c.rebinds.pvChanged.Store(new(time.Now()))
	}
	for _, pv := range [...]*corev1.PersistentVolume{old, now} {
		if pv != nil && pv.Spec.ClaimRef != nil && c.classRebinds(storagehelpers.GetPersistentVolumeClass(pv)) {
			c.wakeRebinding(c.cache.Claim(pv.Spec.ClaimRef.Namespace, pv.Spec.ClaimRef.Name))
		}
	}
}

// wakeRebinding queues the claim, which may be nil, if it waits for a volume and its class rebinds.
func (c *Controller) wakeRebinding(claim *corev1.PersistentVolumeClaim) {
	if rebind.IsWaiting(claim) && c.classRebinds(volume.ClassName(claim)) {
		c.queueRebinding(claim)
	}
}

func (c *Controller) queueRebinding(claim *corev1.PersistentVolumeClaim) {
	if !c.states.HasOperation(claim.UID) { // An open operation would repeat its call before the end of its backoff.
		c.rebinds.watch(claim, c.cachedClaim)
		c.claims.Add(claim.UID)
	}
}

func (c *Controller) classRebinds(name string) bool {
	return rebind.Applies(c.settings, c.cache.Class(name))
}

// cachedClaim returns the claim with this name and UID, whichever provisioner it names; nil for none.
func (c *Controller) cachedClaim(name types.NamespacedName, uid types.UID) *corev1.PersistentVolumeClaim {
	if claim := c.cache.Claim(name.Namespace, name.Name); claim != nil && claim.UID == uid {
		return claim
	}
	return nil
}

// noteVolumeOf remembers the PersistentVolume of a deleted claim if the cache lacks their binding. It may just have been
// saved or bound, and the next claim of that name would otherwise get an empty volume.
func (c *Controller) noteVolumeOf(deleted *corev1.PersistentVolumeClaim) {
	if deleted.Spec.VolumeName == "" {
		return
	}
	pv := c.cache.PV(deleted.Spec.VolumeName)
	showsBinding := pv != nil && pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID == deleted.UID

	// Whether the class rebinds is not asked: a chart may have removed it with the claim.
	mayBeMissed := c.rebinds.inUse.Load() && !showsBinding
	if c.node != "" {
		// The cache of a node drops the Bound PVs of other nodes, and doesn't list again when their
		// class begins to rebind. It is sure to have this one only from its release on.
		class := c.cache.Class(volume.ClassName(deleted))
		ofOtherDriver := class != nil && !c.settings.Serves(class.Provisioner)
		showsRelease := showsBinding && pv.Status.Phase == corev1.VolumeReleased
		mayBeMissed = !ofOtherDriver && !showsRelease
	}
	if mayBeMissed {
		c.rebinds.setUncached(deleted)
	}
}

// rebinds is what the controller remembers about the claims of classes that rebind. The zero value is empty. Safe for
// concurrent use.
type rebinds struct {
	listening sync.Once
	inUse     atomic.Bool // a class has asked for rebinding
	// pvChanged is when the cache last got a change of a PersistentVolume; nil for never.
	pvChanged atomic.Pointer[time.Time]

	mu      sync.Mutex
	claims  map[types.UID]*watchedClaim
	pruneAt int // the size of claims at which those are dropped that are gone
	// uncached has the PersistentVolumes that the cache lacked when their claim was deleted, by the name of that.
	uncached       map[types.NamespacedName]uncachedPV
	uncachedPruned time.Time
}

type watchedClaim struct {
	name types.NamespacedName
	// namespaceCreated is zero until a decision has needed it.
	namespaceCreated time.Time
	reading          rebind.Reading
	// given is the PersistentVolume that this process has reserved for the claim, or may have; nil for none.
	given *corev1.PersistentVolume
	// beforeBound is nil until the claim is Bound. It is then the version before, of which the cache had more fields.
	beforeBound *corev1.PersistentVolumeClaim
	// first has the time at which each wait of the claim began, or at which it was told something.
	first map[string]time.Time
}

type uncachedPV struct {
	name  string
	claim types.UID
	noted time.Time
}

// watch remembers the claim until forget is called, or find returns nil for it.
func (r *rebinds) watch(claim *corev1.PersistentVolumeClaim, find func(types.NamespacedName, types.UID) *corev1.PersistentVolumeClaim) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.claims[claim.UID] != nil {
		return
	}
	if r.claims == nil {
		r.claims = map[types.UID]*watchedClaim{}
	}
	if len(r.claims) >= r.pruneAt {
		maps.DeleteFunc(r.claims, func(uid types.UID, w *watchedClaim) bool { return find(w.name, uid) == nil })
		r.pruneAt = 2 * len(r.claims)
	}
	r.claims[claim.UID] = &watchedClaim{name: claimstate.NameOf(claim), reading: rebind.Reading{At: time.Now()}, first: map[string]time.Time{}}
}

func (r *rebinds) forget(claim types.UID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.claims, claim)
}

// update calls change if the claim is watched, and reports whether it is.
func (r *rebinds) update(claim types.UID, change func(*watchedClaim)) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.claims[claim]
	if w != nil {
		change(w)
	}
	return w != nil
}

// get returns what is known about the claim; zero if it is not watched. Only note may use the field first.
func (r *rebinds) get(claim types.UID) (known watchedClaim) {
	r.update(claim, func(w *watchedClaim) { known = *w })
	return known
}

// readingOf returns the last reading for the claim. It does not age while the watch brings changes, and so is not stuck.
func (r *rebinds) readingOf(claim types.UID) rebind.Reading {
	reading := r.get(claim).reading
	if changed := r.pvChanged.Load(); changed != nil && changed.After(reading.At) {
		reading.At = *changed
	}
	return reading
}

// note returns when it was first called with this claim and key, and whether that is now.
func (r *rebinds) note(claim types.UID, key string) (first time.Time, isNew bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.claims[claim]
	if w == nil { // The claim is gone.
		return time.Now(), true
	}
	if isNew = w.first[key].IsZero(); isNew {
		w.first[key] = time.Now()
	}
	return w.first[key], isNew
}

// since returns how long the claim has been in the wait with that name.
func (r *rebinds) since(claim types.UID, wait string) time.Duration {
	first, _ := r.note(claim, wait)
	return time.Since(first)
}

// firstTime reports whether it is called for the first time with this claim and news.
func (r *rebinds) firstTime(claim types.UID, news string) bool {
	_, isNew := r.note(claim, news)
	return isNew
}

func (r *rebinds) setUncached(deleted *corev1.PersistentVolumeClaim) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.uncached == nil {
		r.uncached = map[types.NamespacedName]uncachedPV{}
	}
	if time.Since(r.uncachedPruned) > uncachedFor {
		maps.DeleteFunc(r.uncached, func(_ types.NamespacedName, pv uncachedPV) bool { return time.Since(pv.noted) > uncachedFor })
		r.uncachedPruned = time.Now()
	}
	r.uncached[claimstate.NameOf(deleted)] = uncachedPV{name: deleted.Spec.VolumeName, claim: deleted.UID, noted: time.Now()}
}

// forgetReleased drops what setUncached was told about a PV, which may be nil, once the cache shows its release.
func (r *rebinds) forgetReleased(pv *corev1.PersistentVolume) {
	if pv == nil || pv.Status.Phase != corev1.VolumeReleased || pv.Spec.ClaimRef == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	name := guard.ClaimOf(pv)
	if known := r.uncached[name]; known.name == pv.Name && known.claim == pv.Spec.ClaimRef.UID {
		delete(r.uncached, name)
	}
}

// uncachedOf returns what setUncached was last told about a claim of that name; empty for nothing.
func (r *rebinds) uncachedOf(claim types.NamespacedName) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.uncached[claim].name
}
