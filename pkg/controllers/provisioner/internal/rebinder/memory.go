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

// uncachedFor is how long at least the name of a deleted claim's PersistentVolume is kept, for a cache that lags.
const uncachedFor = 15 * time.Minute

// memory is what the Rebinder remembers about the claims of classes that rebind. The zero value is empty. Safe for
// concurrent use.
type memory struct {
	listening sync.Once
	inUse     atomic.Bool // a class has asked for rebinding
	// pvChanged is when the cache last got a change of a PersistentVolume; nil for never.
	pvChanged atomic.Pointer[time.Time]

	mu     sync.Mutex
	claims map[types.UID]*watchedClaim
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

// watch remembers the claim until forget is called. The caller is in a pass of the claim, or queues one.
func (m *memory) watch(claim *corev1.PersistentVolumeClaim) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.claims[claim.UID] != nil {
		return
	}
	if m.claims == nil {
		m.claims = map[types.UID]*watchedClaim{}
	}
	m.claims[claim.UID] = &watchedClaim{name: claimstate.NameOf(claim), reading: rebind.Reading{At: time.Now()}, first: map[string]time.Time{}}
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

// get returns what is known about the claim; zero if it is not watched. Only note may use the field first.
func (m *memory) get(claim types.UID) (known watchedClaim) {
	m.update(claim, func(w *watchedClaim) { known = *w })
	return known
}

// readingOf returns the last reading for the claim. It does not age while the watch brings changes, and so is not stuck.
func (m *memory) readingOf(claim types.UID) rebind.Reading {
	reading := m.get(claim).reading
	if changed := m.pvChanged.Load(); changed != nil && changed.After(reading.At) {
		reading.At = *changed
	}
	return reading
}

// note returns when it was first called with this claim and key, and whether that is now.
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

// since returns how long the claim has been in the wait with that name.
func (m *memory) since(claim types.UID, wait string) time.Duration {
	first, _ := m.note(claim, wait)
	return time.Since(first)
}

// firstTime reports whether it is called for the first time with this claim and news.
func (m *memory) firstTime(claim types.UID, news string) bool {
	_, isNew := m.note(claim, news)
	return isNew
}

func (m *memory) setUncached(deleted *corev1.PersistentVolumeClaim) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.uncached == nil {
		m.uncached = map[types.NamespacedName]uncachedPV{}
	}
	if time.Since(m.uncachedPruned) > uncachedFor {
		maps.DeleteFunc(m.uncached, func(_ types.NamespacedName, pv uncachedPV) bool { return time.Since(pv.noted) > uncachedFor })
		m.uncachedPruned = time.Now()
	}
	m.uncached[claimstate.NameOf(deleted)] = uncachedPV{name: deleted.Spec.VolumeName, claim: deleted.UID, noted: time.Now()}
}

// forgetReleased drops what setUncached was told about a PV, which may be nil, once the cache shows its release.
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

// uncachedOf returns what setUncached was last told about a claim of that name; empty for nothing.
func (m *memory) uncachedOf(claim types.NamespacedName) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.uncached[claim].name
}
