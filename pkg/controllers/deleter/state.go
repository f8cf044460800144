package deleter

import (
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// state is the progress of the deletion of one PersistentVolume (PV). The informer cache may lag
// behind the controller's own writes, so the state keeps a step from being repeated.
type state struct {
	pvName      string
	volume      volumeState
	object      objectState
	gaugeStatus gaugeStatus

	// hasFailed is set once an attempt to delete the volume has failed.
	hasFailed bool
	// backingOff is set while the next attempt waits for its backoff.
	backingOff bool
	wakeUps    wakeUps
	// pvChanged is signaled when the cached PV changes. It is nil unless a worker is in awaitMark.
	pvChanged chan struct{}

	releaseState

	// unclaimedVersion is the resource version that the PV had when a read found its PVC to be gone.
	// With --node-deployment, it saves further reads of that PVC.
	unclaimedVersion string
	// removalDenied is set while the sidecar lacks the permission to delete the PV or its finalizer.
	removalDenied bool
}

// releaseState is the part of the state that is reset when the PV is released again.
type releaseState struct {
	// seenAt is when this process saw the release. It also makes the state non-empty. Empty states
	// aren't stored, and the controller finds the released PVs by their states.
	seenAt time.Time
	// claimIsGone is set once the API server has shown that the cached PVC of the volume is outdated.
	claimIsGone bool
	// dueAt is when the deletion began to wait for a check of the caches. askedAt is when it last asked
	// for the result, or zero if it doesn't wait.
	dueAt, askedAt time.Time
	// startedOver is set if the last attempt took too long to rely on the caches.
	startedOver bool
	// kept is the verdict with which the volume is kept, if it is.
	kept *deleteguard.Verdict
	// waitingSince is when the deletion began to wait for other work of this process, or zero.
	waitingSince time.Time
	// awaitedRetries counts the retries since a claim began to wait for the deletion.
	awaitedRetries int
	reported       reportedWait
}

// reportedWait is the last event that said why the deletion waits. After a failure, it has no message.
type reportedWait struct {
	message string
	at      time.Time
	// namesObstacle is set if the event says what holds up a check of the caches.
	namesObstacle bool
}

// gaugeStatus is how the Prometheus gauges count a released PersistentVolume.
type gaugeStatus int

const (
	inProgress gaugeStatus = iota // The deletion is running, or its wait needs no repair.
	delayed                       // The volume waits for a delete delay.
	failing                       // The last attempt failed, or the delay is invalid.
)

// volumeState is what has become of the volume.
type volumeState int

const (
	volumeExists     volumeState = iota
	volumeDeleted                // DeleteVolume has succeeded.
	volumeLeftToTwin             // A twin has the data, so the PV is removed without a call.
)

// objectState is how far the removal of the PV has come, once its volume is deleted or left.
type objectState int

const (
	objectExists     objectState = iota
	objectDeleted                // The PV is Terminating or gone.
	finalizerRemoved             // The last step is done.
)

// outlivesVolume reports whether the volume is deleted while its PersistentVolume still exists.
func (s state) outlivesVolume() bool {
	return s.volume == volumeDeleted && s.object != finalizerRemoved
}

// wakeUps say which events queue a waiting PV again. They only make the next attempt come sooner,
// because each wait also has a timer.
type wakeUps struct {
	// awaited is the UID of the twin, or of the PVC whose provisioning the deletion waits for.
	awaited types.UID
	// handle is the volume's handle. The PV is queued when a PV with that handle is changed to Retain.
	handle string
	// path is the volume's directory. It is matched in the same way as handle.
	path string
}

// keys returns the index keys. A collision between the three fields only causes a needless wake-up.
func (w wakeUps) keys() []string {
	return slices.DeleteFunc([]string{string(w.awaited), w.handle, w.path}, func(key string) bool { return key == "" })
}

const indexWakeUps = "wake-ups"

// states holds the state of each PV by UID, until the PV leaves the cache. It is safe for concurrent use.
type states struct {
	// writeMu makes it atomic to read, change and store a state. Readers need no lock.
	writeMu sync.Mutex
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
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	updated := s.get(uid)
	updated.pvName = pvName
	change(&updated)
	if updated == (state{pvName: pvName}) {
		// Most bound volumes have nothing to remember, and must cost no memory.
		s.store.Delete(string(uid))
	} else {
		s.store.Update(string(uid), &updated)
	}
	return updated
}

func (s *states) forget(uid types.UID) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	s.store.Delete(string(uid))
}

// takeWaiting returns the names of the PVs that wait for the event, so that the caller can queue them.
// It clears all their wake-ups, so that a burst of events queues each PV only once.
func (s *states) takeWaiting(event wakeUps) (pvNames []string) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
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

// where returns the sorted names of the PVs whose state matches.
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
