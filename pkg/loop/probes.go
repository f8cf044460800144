package loop

import (
	"time"

	"google.golang.org/grpc/codes"
)

// When a key succeeds at its first call, the storage system may have been repaired. This file retries
// a failing key of that class early to find out. It calls that retry a probe, which is not CSI's Probe.

// minProbeGain is how much earlier than its next retry a probe must be to be worth a call.
const minProbeGain = 30 * time.Second

// probeState says whether a failing key can be a probe. Each is one at most once, because a hopeless
// key would otherwise be retried for as long as others succeed.
type probeState int

const (
	probeUnsuitable probeState = iota
	probeAvailable
	probeSpent
)

// offerProbe follows callFailed for a key that can be a probe. Only a new failure asks for one.
func (r *retries[K]) offerProbe(key K) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f := r.keys[key]
	if f == nil || f.backend == nil || f.probe == probeSpent {
		return
	}
	if f.cause.connectionLost { // The call may have crashed the driver, and could do so again.
		return
	}

	_, isKnownCause := f.backend.wantsProbe[f.cause]
	if f.probe == probeUnsuitable || !isKnownCause {
		f.backend.wantsProbe[f.cause] = true
	}
	f.probe = probeAvailable
}

// chooseProbes precedes callSucceeded. If that was the key's first call, it returns one key of the
// class to wake for each cause that wants a probe.
func (r *retries[K]) chooseProbes(key K, class string, flowOf func(K) Flow) (wakeUps []wakeUp[K]) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b := r.backends[class]
	isRetry := r.keys[key] != nil && r.keys[key].backend != nil
	if b == nil || isRetry {
		return nil
	}

	for why, sleepers := range b.sleepers {
		if !b.wantsProbe[why] {
			continue
		}
		chosen, found := r.wakeProbe(sleepers, flowOf)
		if found {
			b.wantsProbe[why] = false
			b.probes++
			wakeUps = append(wakeUps, chosen)
		}
	}
	return wakeUps
}

// wakeProbe wakes the first of the sleepers that is worth a probe. mu is held.
func (r *retries[K]) wakeProbe(sleepers *fifo[K], flowOf func(K) Flow) (_ wakeUp[K], found bool) {
	now := time.Now()
	for key := range sleepers.all {
		f := r.keys[key]
		if !f.isWorthProbing(now) {
			continue
		}

		f.probe = probeSpent
		if !flowOf(key).Background { // The claim may have been deleted since it was offered.
			sleepers.remove(key)
			f.phase = woken
			return wakeUp[K]{key, f.earliest}, true
		}
	}
	return wakeUp[K]{}, false
}

func (f *failure[K]) isWorthProbing(now time.Time) bool {
	gain := f.due.Sub(now)
	// After InvalidArgument a claim pauses, so the end of its delay may not bring a call. The length of
	// that delay still keeps the only probe from being spent before anybody could repair anything.
	if f.cause.code == codes.InvalidArgument {
		gain = f.due.Sub(f.earliest)
	}
	return f.probe == probeAvailable && gain > minProbeGain
}

// wokenAfterProbe reports whether the key was woken, and its class has had a probe since its last call.
func (r *retries[K]) wokenAfterProbe(key K) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	f := r.keys[key]
	return f != nil && f.early && f.backend != nil && f.probes != f.backend.probes
}
