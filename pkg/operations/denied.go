package operations

import "time"

// The Store searches for the Leases in which other processes have recorded operations. Many drivers
// don't grant access to Leases, and denied requests trigger security alerts. So while RBAC denies
// the searches, they become rare, unless a claim or a deletion needs a current answer.

const (
	// pauseAfter is how long RBAC must refuse the searches before they pause. An API server that is
	// starting refuses them for a moment too.
	pauseAfter = time.Minute
	// pausedInterval is the time between two searches while they are paused.
	pausedInterval = 5 * time.Minute
)

// pauseIfDenied takes the result of each search, and reports whether the searches are paused. They
// never pause once a search has succeeded, because other processes may then have records.
func (d *discovery) pauseIfDenied(err error, now time.Time) bool {
	switch {
	case d.done, !lacksPermission(err):
		d.deniedSince = time.Time{}
	case d.deniedSince.IsZero():
		d.deniedSince = now
	}
	d.failure.paused = !d.deniedSince.IsZero() && now.Sub(d.deniedSince) >= pauseAfter

	// This search also serves the callers of askAgain that asked while it was running.
	d.askedAt = time.Time{}
	select {
	case <-d.asked:
	default:
	}
	return d.failure.paused
}

// askAgain starts a search during a pause, if the last refusal is older than it could be without
// the pause. It returns until when a claim should wait for that search, or zero if no search is
// needed. The search wakes the claim when it ends.
func (d *discovery) askAgain(now time.Time) time.Time {
	if !d.failure.paused || now.Sub(d.failure.last) < retryMax {
		return time.Time{}
	}
	if d.askedAt.IsZero() {
		d.askedAt = now
		signal(d.asked)
	}
	return d.askedAt.Add(recordWait)
}
