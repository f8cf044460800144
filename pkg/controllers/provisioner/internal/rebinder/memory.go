package rebinder

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
)

// uncachedFor is the minimum time for which a deleted claim's PV is remembered, in case the cache lags.
const uncachedFor = 15 * time.Minute

// memory holds what the Rebinder remembers about claims that may get the volume of an earlier claim
// with their name. The zero value is empty. It is safe for concurrent use.
type memory struct {
	// listening makes OnClass register the handler for waiting claims only once.
	listening sync.Once
	// inUse is set once any StorageClass has enabled rebinding.
	inUse atomic.Bool
	// pvChanged is when the cache last got a change of a PersistentVolume, or nil before the first.
	pvChanged atomic.Pointer[time.Time]

	mu     sync.Mutex
	claims map[types.UID]*watchedClaim
	// uncached maps the name of a deleted claim to its PersistentVolume, if the cache may have
	// missed that PersistentVolume or its binding when the claim was deleted.
	uncached map[types.NamespacedName]uncachedPV
	// uncachedPruned is when expired entries were last removed from uncached.
	uncachedPruned time.Time
}

// watchedClaim is what the Rebinder remembers about one claim.
type watchedClaim struct {
	name types.NamespacedName
	// namespaceCreated is when the claim's namespace was created. It is zero until a decision needs it.
	namespaceCreated time.Time
	// reading is the last decision that was based on objects from the API server.
	reading rebind.Reading
	// given is the PersistentVolume that this process has reserved for the claim, or may have
	// reserved if the patch got no clear response. Otherwise it is nil.
	given *corev1.PersistentVolume
	// beforeBound is nil until the claim is Bound. It is then the last version before that, of
	// which the cache kept more fields.
	beforeBound *corev1.PersistentVolumeClaim
	// first has the time at which each wait of the claim began, and at which each event or count
	// first occurred. The callers of since and firstTime choose the keys.
	first map[string]time.Time
}

type uncachedPV struct {
	name  string
	claim types.UID
	noted time.Time
}

// watch remembers the claim until forget is called. The caller must be processing the claim or
// queue it, so that a worker forgets the claim if it is gone.
func (m *memory) watch(claim *corev1.PersistentVolumeClaim) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.claims[claim.UID] != nil {
		return
	}
	if m.claims == nil {
		m.claims = map[types.UID]*watchedClaim{}
	}
	m.claims[claim.UID] = &watchedClaim{
		name:    claimstate.NameOf(claim),
		reading: rebind.Reading{At: time.Now()},
		first:   map[string]time.Time{},
	}
}

func (m *memory) forget(claim types.UID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.claims, claim)
}

// update calls change if the claim is watched, and reports whether it is.
func (m *memory) update(claim types.UID, change func(*watchedClaim)) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	w := m.claims[claim]
	if w != nil {
		change(w)
	}
	return w != nil
}

// get returns a copy of what is known about the claim, or the zero value if it isn't watched. The
// copy shares the map first, which only note may use.
func (m *memory) get(claim types.UID) (known watchedClaim) {
	m.update(claim, func(w *watchedClaim) { known = *w })
	return known
}

// readingOf returns the last reading for the claim. Each change of a PersistentVolume renews its
// time, because the change shows that the watch isn't stuck.
func (m *memory) readingOf(claim types.UID) rebind.Reading {
	reading := m.get(claim).reading
	if changed := m.pvChanged.Load(); changed != nil && changed.After(reading.At) {
		reading.At = *changed
	}
	return reading
}

// note returns when it was first called with this claim and key, and whether this is that first call.
func (m *memory) note(claim types.UID, key string) (first time.Time, isNew bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	w := m.claims[claim]
	if w == nil { // The claim is gone.
		return time.Now(), true
	}
	if isNew = w.first[key].IsZero(); isNew {
		w.first[key] = time.Now()
	}
	return w.first[key], isNew
}

// since returns how long the claim has been in the named wait. The first call starts the wait.
func (m *memory) since(claim types.UID, wait string) time.Duration {
	first, _ := m.note(claim, wait)
	return time.Since(first)
}

// firstTime reports whether this is the first call with this claim and key.
func (m *memory) firstTime(claim types.UID, key string) bool {
	_, isNew := m.note(claim, key)
	return isNew
}

// setUncached remembers the PersistentVolume of a deleted claim.
func (m *memory) setUncached(deleted *corev1.PersistentVolumeClaim) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.uncached == nil {
		m.uncached = map[types.NamespacedName]uncachedPV{}
	}
	if time.Since(m.uncachedPruned) > uncachedFor {
		maps.DeleteFunc(m.uncached, func(_ types.NamespacedName, pv uncachedPV) bool {
			return time.Since(pv.noted) > uncachedFor
		})
		m.uncachedPruned = time.Now()
	}

	m.uncached[claimstate.NameOf(deleted)] = uncachedPV{
		name:  deleted.Spec.VolumeName,
		claim: deleted.UID,
		noted: time.Now(),
	}
}

// forgetReleased drops the uncached entry of pv, which may be nil, once the cache shows it as Released.
func (m *memory) forgetReleased(pv *corev1.PersistentVolume) {
	if pv == nil || pv.Status.Phase != corev1.VolumeReleased || pv.Spec.ClaimRef == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	name := guard.ClaimOf(pv)
	if known := m.uncached[name]; known.name == pv.Name && known.claim == pv.Spec.ClaimRef.UID {
		delete(m.uncached, name)
	}
}

// uncachedOf returns the name of the PV that setUncached last stored for a claim of that name, or "".
func (m *memory) uncachedOf(claim types.NamespacedName) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.uncached[claim].name
}
