package deleter

import (
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
)

// state is the progress of the deletion of one PersistentVolume. The cache may lag behind it; the state prevents that a
// step is repeated.
type state struct {
	pvName   string
	volume   volumeState
	object   objectState
	standing standing
	// backingOff is set while the next attempt waits for its backoff.
	backingOff bool
	wakeUps    wakeUps
	// changed gets a signal at each change of the cached PV; nil unless a worker waits for one.
	changed chan struct{}
	release

	// unclaimedVersion is the resource version that the cached PV had when a node found its PVC gone.
	unclaimedVersion string

	// removalDenied is set while a missing permission prevents that the object is deleted or loses its finalizer.
	removalDenied bool
}

// release is the part of the state that begins anew when the PersistentVolume is released again.
type release struct {
	// seen is set at the release, so that every released PV has a state by which it can be found.
	seen bool
	// keptFor is the twin because of which the volume is kept; nil for none.
	keptFor *guard.Twin
	// waitingSince is when the deletion began to wait for other work of this process; zero if it never did.
	waitingSince time.Time
	// awaitedRetries counts the retries since a claim began to wait for the deletion.
	awaitedRetries int
	// reportedWait is the message of the last event about a wait, and reportedAt its time.
	reportedWait string
	reportedAt   time.Time
}

// standing is how the gauges count a released PersistentVolume.
type standing int

const (
	inProgress standing = iota // also while it waits for something that needs no repair
	delayed
	failing
)

// volumeState is what has become of the volume.
type volumeState int

const (
	volumeExists  volumeState = iota
	volumeDeleted             // DeleteVolume succeeded
	volumeLeft                // it is left to a twin, and the PersistentVolume is removed without DeleteVolume
)

// objectState is how far the PersistentVolume is removed. That begins when its volume is deleted or left.
type objectState int

const (
	objectExists     objectState = iota
	objectDeleted                // the API server accepted the DELETE request
	finalizerRemoved             // the last step is done
)

// halfDone reports whether the volume is deleted while its PersistentVolume still exists.
func (s state) halfDone() bool { return s.volume == volumeDeleted && s.object != finalizerRemoved }

// wakeUps say which events queue a PersistentVolume again. That only makes the next attempt come sooner, since each wait
// also has a timer.
type wakeUps struct {
	// awaited is the UID of a twin, or of the claim whose operation the deletion waits for.
	awaited types.UID
	// handle and path are those of the volume. It is queued when another volume with one of them gets Retain.
	handle, path string
}

// keys returns the keys in the index of wake-ups. If two kinds of them collide, that costs only a needless wake-up.
func (w wakeUps) keys() []string {
	return slices.DeleteFunc([]string{string(w.awaited), w.handle, w.path}, func(key string) bool { return key == "" })
}

const indexWakeUps = "wake-ups"

// states has the state of each PersistentVolume by UID, until the PersistentVolume has left the cache. Safe for
// concurrent use.
type states struct {
	// writing makes one step of reading, changing and storing a state.
	writing sync.Mutex
	store   cache.ThreadSafeStore
}

func newStates() *states {
	byWakeUps := func(stored any) ([]string, error) { return stored.(*state).wakeUps.keys(), nil }
	return &states{store: cache.NewThreadSafeStore(cache.Indexers{indexWakeUps: byWakeUps}, cache.Indices{})}
}

func (s *states) get(uid types.UID) state {
	if stored, found := s.store.Get(string(uid)); found {
		return *stored.(*state)
	}
	return state{}
}

// update changes the state of one PersistentVolume and returns the new one.
func (s *states) update(uid types.UID, pvName string, change func(*state)) state {
	s.writing.Lock()
	defer s.writing.Unlock()
	changed := s.get(uid)
	changed.pvName = pvName
	change(&changed)
	if changed == (state{pvName: pvName}) { // Most bound volumes have nothing to remember, and must cost no memory.
		s.store.Delete(string(uid))
	} else {
		s.store.Update(string(uid), &changed)
	}
	return changed
}

func (s *states) forget(uid types.UID) {
	s.writing.Lock()
	defer s.writing.Unlock()
	s.store.Delete(string(uid))
}

// takeWaiting returns the names of the PersistentVolumes that have one of these wake-ups, and clears all their wake-ups.
// The caller queues them. So a thousand events cost one attempt each, and not a thousand.
func (s *states) takeWaiting(event wakeUps) (pvNames []string) {
	s.writing.Lock()
	defer s.writing.Unlock()
	for _, key := range event.keys() {
		uids, _ := s.store.IndexKeys(indexWakeUps, key) // The only error is an unknown index.
		for _, uid := range uids {
			woken := s.get(types.UID(uid))
			woken.wakeUps = wakeUps{}
			s.store.Update(uid, &woken)
			pvNames = append(pvNames, woken.pvName)
		}
	}
	return pvNames
}

// where returns the names of the PersistentVolumes for whose state match returns true, sorted.
func (s *states) where(match func(state) bool) (pvNames []string) {
	for _, stored := range s.store.List() {
		if found := stored.(*state); match(*found) {
			pvNames = append(pvNames, found.pvName)
		}
	}
	slices.Sort(pvNames)
	return pvNames
}

// undeleted returns the names of the PVs whose volume is neither deleted nor left to a twin.
func (s *states) undeleted() []string {
	return s.where(func(found state) bool { return found.volume == volumeExists })
}
