package loop

import (
	"time"

	"google.golang.org/grpc/codes"
)

// When the first driver call for a new key succeeds, the storage system may have been repaired. To
// find out, the loop may wake a failing key of the same StorageClass, which means retrying the key
// before its backoff ends. It wakes at most one key for each cause of failure. Such a retry is
// called a probe, and is unrelated to CSI's Probe call.

// minProbeGain is the waiting time that a probe must save. A smaller gain isn't worth a call.
const minProbeGain = 30 * time.Second

// probeState says whether a failing key can serve as a probe. Each key serves at most once. Without
// that limit, a key that can never succeed would be retried for as long as other keys succeed.
type probeState int

const (
	// probeNotOffered means that the key hasn't been offered as a probe.
	probeNotOffered probeState = iota
	// probeAvailable means that the key can be chosen.
	probeAvailable
	// probeSpent means that the key has already been chosen once.
	probeSpent
)

// offerProbe is called after callFailed, and makes the key available as a probe if it qualifies.
func (r *retries[K]) offerProbe(key K) {
	r.mu.Lock()
	defer r.mu.Unlock()

	state := r.keys[key]
	if state == nil || state.storage == nil || state.probe == probeSpent {
		return
	}
	if state.cause.connectionLost { // The call may have crashed the driver, and could do so again.
		return
	}

	// The class wants another probe if this is the key's first offer, or if the cause is new.
	_, isKnownCause := state.storage.wantsProbe[state.cause]
	if state.probe == probeNotOffered || !isKnownCause {
		state.storage.wantsProbe[state.cause] = true
	}
	state.probe = probeAvailable
}

// chooseProbes returns one key of the class to wake for each cause of failure that wants a probe.
// It is called after a successful call, before callSucceeded. If the successful call was a retry,
// it returns nothing, because callSucceeded then wakes the keys that failed in the same way.
func (r *retries[K]) chooseProbes(key K, class string, flowOf func(K) Flow) (wakeUps []wakeUp[K]) {
	r.mu.Lock()
	defer r.mu.Unlock()
	storage := r.storages[class]
	isRetry := r.keys[key] != nil && r.keys[key].storage != nil
	if storage == nil || isRetry {
		return nil
	}

	for failedWith, sleeping := range storage.sleeping {
		if !storage.wantsProbe[failedWith] {
			continue
		}
		chosen, found := r.wakeProbe(sleeping, flowOf)
		if found {
			storage.wantsProbe[failedWith] = false
			storage.probeCount++
			wakeUps = append(wakeUps, chosen)
		}
	}
	return wakeUps
}

// wakeProbe wakes the first of the sleeping keys that is worth a probe. The caller must hold mu.
func (r *retries[K]) wakeProbe(sleeping *fifo[K], flowOf func(K) Flow) (_ wakeUp[K], found bool) {
	now := time.Now()
	for key := range sleeping.all {
		state := r.keys[key]
		if !state.isWorthProbing(now) {
			continue
		}

		state.probe = probeSpent
		// If the claim was deleted since the offer, its key is background work now, and is skipped.
		if !flowOf(key).Background {
			sleeping.remove(key)
			state.phase = phaseWoken
			return wakeUp[K]{key, state.earliestRetry}, true
		}
	}
	return wakeUp[K]{}, false
}

func (s *keyState[K]) isWorthProbing(now time.Time) bool {
	timeSaved := s.backoffEnd.Sub(now)
	// After InvalidArgument, the provisioner pauses the claim, so the driver may not be called when
	// the backoff ends. The whole length of the backoff therefore counts as saved. A key whose
	// backoff is still short keeps its only probe, because nobody can have made a repair yet.
	if s.cause.code == codes.InvalidArgument {
		timeSaved = s.backoffEnd.Sub(s.earliestRetry)
	}
	return s.probe == probeAvailable && timeSaved > minProbeGain
}

// wokenAfterProbe reports whether the key was woken, and a probe was chosen in its class since the
// key last called the driver.
func (r *retries[K]) wokenAfterProbe(key K) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	state := r.keys[key]
	return state != nil && state.wasWoken && state.storage != nil && state.probeCountAtCall != state.storage.probeCount
}
