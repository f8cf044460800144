package deleter

import (
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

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
	release

	// removalDenied is set while a missing permission prevents that the object is deleted or loses its finalizer.
	removalDenied bool
	// finalizerDenied is set while a missing permission prevents syncFinalizer from changing the object. denialReported
	// is set once an event says so.
	finalizerDenied, denialReported bool
}

// release is the part of the state that begins anew when the PersistentVolume is released again.
type release struct {
	// releaseSeen is when this process saw the release. foundReleased is set if it never saw the object before that.
	releaseSeen   time.Time
	foundReleased bool
	// keptFor is the twin because of which the volume is kept; nil for none.
	keptFor *guard.Twin
	// waitingSince is when the deletion began to wait for other work of this process; zero if it never did.
	waitingSince time.Time
	// reportedWait and announced are the messages of the last events about a wait, and about the end of the delay.
	reportedWait, announced string
	// backlogReported is set once an event says that too many volumes wait.
	backlogReported bool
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

// states has the state of each PersistentVolume by UID, until the PersistentVolume has left the cache. The zero value
// is empty. Safe for concurrent use.
type states struct {
	mu    sync.Mutex
	byUID map[types.UID]state
}

func (s *states) get(uid types.UID) state {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byUID[uid]
}

// update changes the state of one PersistentVolume and returns the new one.
func (s *states) update(uid types.UID, pvName string, change func(*state)) state {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byUID == nil {
		s.byUID = map[types.UID]state{}
	}
	changed := s.byUID[uid]
	changed.pvName = pvName
	change(&changed)
	s.byUID[uid] = changed
	return changed
}

func (s *states) forget(uid types.UID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.byUID, uid)
}

// where returns the names of the PersistentVolumes for whose state match returns true, sorted.
func (s *states) where(match func(state) bool) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var names []string
	for _, state := range s.byUID {
		if match(state) {
			names = append(names, state.pvName)
		}
	}
	slices.Sort(names)
	return names
}
