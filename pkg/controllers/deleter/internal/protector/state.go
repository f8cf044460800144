package protector

import (
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// state is what the protector remembers about the finalizer and the delete delay of one PV.
type state struct {
	pvName string
	releaseState

	// unwritten are the annotations that still have to be written to the PV.
	unwritten annotations
	// confirmedDelay is a value of the PV's delay annotation that this process has seen take effect:
	// it saw the release, or a change of the delay on the PV or its class. That value needs no
	// protection against an upgrade (see delay.PredatesDays).
	confirmedDelay string
	// lostDelayReported is set once an event has told the PVC that its PV is being deleted.
	lostDelayReported bool

	// intactFor is the UID of the PVC since whose release nothing can have begun to erase the volume.
	intactFor types.UID
	// isShielding is set while the shield is being written, and shieldedVersion is the resource version to
	// which it was last added.
	isShielding     bool
	shieldedVersion string
	// isDeleting is set between BeginDeletion and EndDeletion, and never together with isShielding.
	isDeleting bool

	// finalizerDenied is set while the sidecar lacks the permission to change the PV.
	finalizerDenied bool
	// denialReported is set once an event has said so.
	denialReported bool
}

// releaseState is the part of the state that is reset when the PV is released again.
type releaseState struct {
	// releaseSeen is when this process saw the release.
	releaseSeen time.Time
	// foundReleased is set if the PV was already released when this process first saw it.
	foundReleased bool
	// isWaiting is set once the deleter waits. It may instead remove the PV at once, and leave the data to a twin.
	isWaiting bool
	// announced is the message of the last event about the end of the delay.
	announced string
	// backlogReported is set once an event says that too many volumes wait.
	backlogReported bool
}

// states has the state of each PV until the PV has left the cache. It is safe for concurrent use.
type states struct {
	mu    sync.RWMutex
	byUID map[types.UID]state
}

func (s *states) get(uid types.UID) state {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.byUID[uid]
}

// update changes the state of one PV and returns the new one.
func (s *states) update(uid types.UID, pvName string, change func(*state)) state {
	s.mu.Lock()
	defer s.mu.Unlock()
	updated := s.byUID[uid]
	updated.pvName = pvName
	change(&updated)
	if updated == (state{pvName: pvName}) {
		// Most bound volumes have nothing to remember, and must cost no memory.
		delete(s.byUID, uid)
	} else {
		s.byUID[uid] = updated
	}
	return updated
}

func (s *states) forget(uid types.UID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.byUID, uid)
}

// where returns the sorted names of the PVs whose state matches.
func (s *states) where(match func(state) bool) (pvNames []string) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, found := range s.byUID {
		if match(found) {
			pvNames = append(pvNames, found.pvName)
		}
	}
	slices.Sort(pvNames)
	return pvNames
}
