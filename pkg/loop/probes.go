package loop

import (
	"time"

	"google.golang.org/grpc/codes"
)

// When a new key's first call to the driver succeeds, the storage system may have been repaired. To
// find out, one failing key of its StorageClass for each cause of failure may be woken (retried
// before its backoff ends). That retry is called a probe, and is unrelated to CSI's Probe call.

// minProbeGain is how much earlier than the key's regular retry a probe must be to be worth a call.
const minProbeGain = 30 * time.Second

// probeState says whether a failing key can serve as a probe. Each key does so at most once,
// because a key that can never succeed would otherwise be retried for as long as others succeed.
type probeState int

const (
	// probeUnsuitable means that the key hasn't been offered as a probe.
	probeUnsuitable probeState = iota
	// probeAvailable means that the key can be chosen.
	probeAvailable
	// probeSpent means that the key has already been chosen once.
	probeSpent
)

// offerProbe is called after callFailed, and makes the key available as a probe if it qualifies.
// Only the key's first offer, or a new cause of failure, makes the class want another probe.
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

// chooseProbes is called after a successful call, before callSucceeded. Unless that call was a
// retry, it returns one key of the class to wake for each cause of failure that wants a probe.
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

// wakeProbe wakes the first of the sleeping keys that is worth a probe. The caller must hold mu.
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
	// After InvalidArgument, the provisioner pauses the claim, so the end of its delay may not lead
	// to a call. The whole length of the delay counts instead. That still keeps the key's only
	// probe from being spent before anybody could have repaired anything.
	if f.cause.code == codes.InvalidArgument {
		gain = f.due.Sub(f.earliest)
	}
	return f.probe == probeAvailable && gain > minProbeGain
}

// wokenAfterProbe reports whether the key was woken, and its class was probed since its last call.
func (r *retries[K]) wokenAfterProbe(key K) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	f := r.keys[key]
	return f != nil && f.wasWoken && f.backend != nil && f.probesAtCall != f.backend.probes
}
