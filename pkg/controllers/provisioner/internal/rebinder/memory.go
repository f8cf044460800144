package rebinder

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
)

// uncachedFor is the minimum time for which a deleted claim's PV is remembered, in case the cache lags.
const uncachedFor = 15 * time.Minute

// memory holds what the Rebinder remembers about claims that may get the volume of an earlier claim
// with their name. The zero value is empty. It is safe for concurrent use.
type memory struct {
	// registerOnce makes OnClass register the handler for waiting claims only once.
	registerOnce sync.Once
	// inUse is set once any StorageClass has enabled rebinding.
	inUse atomic.Bool
	// pvChanged is when the cache last got a change of a PersistentVolume, or nil before the first.
	pvChanged atomic.Pointer[time.Time]

	mu     sync.Mutex
	claims map[types.UID]*watchedClaim
	// uncached maps the name of a deleted claim to its PersistentVolume. A claim gets an entry if the
	// cache may not have shown that PersistentVolume, or its binding, when the claim was deleted.
	uncached map[types.NamespacedName]uncachedPV
	// uncachedPruned is when expired entries were last removed from uncached.
	uncachedPruned time.Time
}

// watchedClaim is what the Rebinder remembers about one claim.
type watchedClaim struct {
	name types.NamespacedName
	// namespaceCreated is when the claim's namespace was created. It is zero until a decision needs it.
	namespaceCreated time.Time
	// lastRead is the last decision that was based on objects from the API server.
	lastRead rebind.Reading
	// reservedPV is the PersistentVolume that this process has reserved for the claim, or nil if
	// there is none. It is also set if the patch got no clear response, and so may have succeeded.
	reservedPV *corev1.PersistentVolume
	// beforeBound is the last version of the claim that wasn't Bound. The cache keeps more fields
	// of that version than of a Bound one. beforeBound is nil until the claim is Bound.
	beforeBound *corev1.PersistentVolumeClaim
	// firstSeen has the time at which each wait of the claim began, and at which each event or
	// count first occurred. The callers of waitedFor and markOnce choose the keys.
	firstSeen map[string]time.Time
}

type uncachedPV struct {
	name  string
	claim types.UID
	noted time.Time
}

// watch remembers the claim until forget is called. The caller must either be processing the claim
// or queue it. If the claim is already gone, a worker then notices that and forgets the claim.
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
		name:      claimstate.NameOf(claim),
		lastRead:  rebind.Reading{At: time.Now()},
		firstSeen: map[string]time.Time{},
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
	watched := m.claims[claim]
	if watched != nil {
		change(watched)
	}
	return watched != nil
}

// get returns a copy of what is known about the claim, or the zero value if the claim isn't watched.
// The copy shares the map firstSeen with the original, so the caller must not use that map.
func (m *memory) get(claim types.UID) (known watchedClaim) {
	m.update(claim, func(watched *watchedClaim) { known = *watched })
	return known
}

// readingOf returns the claim's lastRead. If a PersistentVolume has changed in the cache since then,
// the result has the time of that change, because the change shows that the watch isn't stuck.
func (m *memory) readingOf(claim types.UID) rebind.Reading {
	reading := m.get(claim).lastRead
	if changed := m.pvChanged.Load(); changed != nil && changed.After(reading.At) {
		reading.At = *changed
	}
	return reading
}

// note stores the current time under the claim's key, unless the key has a time already. It returns
// the key's time, and whether that time is new.
func (m *memory) note(claim types.UID, key string) (first time.Time, isNew bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	watched := m.claims[claim]
	if watched == nil { // The claim is gone.
		return time.Now(), true
	}
	if isNew = watched.firstSeen[key].IsZero(); isNew {
		watched.firstSeen[key] = time.Now()
	}
	return watched.firstSeen[key], isNew
}

// waitedFor returns how long the claim has been in the named wait. The first call starts the wait.
func (m *memory) waitedFor(claim types.UID, wait string) time.Duration {
	first, _ := m.note(claim, wait)
	return time.Since(first)
}

// markOnce marks the claim's key as seen, and reports whether the key was new.
func (m *memory) markOnce(claim types.UID, key string) bool {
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
	name := deleteguard.ClaimOf(pv)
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
