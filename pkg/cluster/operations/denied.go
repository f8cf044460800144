package operations

import "time"

// The Store searches for the Leases in which other processes have recorded operations. Many drivers
// don't grant access to Leases, and denied requests trigger security alerts. So while RBAC denies
// the searches, the Store pauses them. During a pause, it searches only every few minutes, or when a
// claim or a deletion needs a current answer.

const (
	// pauseAfter is how long RBAC must refuse the searches before they pause. An API server that is
	// starting refuses them for a moment too.
	pauseAfter = time.Minute
	// pausedInterval is the time between two searches while they are paused.
	pausedInterval = 5 * time.Minute
)

// pauseIfDenied takes the result of each search, and reports whether the searches are paused. They
// never pause once a search has succeeded, because other processes may then have records. The caller
// must hold Store.mu.
func (d *discovery) pauseIfDenied(err error, now time.Time) bool {
	switch {
	case d.done, !lacksPermission(err):
		d.deniedSince = time.Time{}
	case d.deniedSince.IsZero():
		d.deniedSince = now
	}
	d.failure.paused = !d.deniedSince.IsZero() && now.Sub(d.deniedSince) >= pauseAfter

	// This search also satisfies any request for a search that was made while it was running.
	d.searchRequestedAt = time.Time{}
	select {
	case <-d.searchNow:
	default:
	}
	return d.failure.paused
}

// requestSearchIfPaused starts a search if the searches are paused and the last refusal is older
// than the normal backoff. It returns until when the caller should wait for that search, or zero if
// no search is needed. The search wakes the caller when it ends. The caller must hold Store.mu.
func (d *discovery) requestSearchIfPaused(now time.Time) time.Time {
	if !d.failure.paused || now.Sub(d.failure.last) < retryMax {
		return time.Time{}
	}
	if d.searchRequestedAt.IsZero() {
		d.searchRequestedAt = now
		signal(d.searchNow)
	}
	return d.searchRequestedAt.Add(recordWait)
}

// HasReadLeases reports whether a search has ever succeeded. If so, a denial means that the process
// has lost a permission, or may only read Leases.
func (s *Store) HasReadLeases() bool {
	s.mu.Lock()
	defer s.unlock()
	return s.discovery.done
}
