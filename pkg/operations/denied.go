package operations

import "time"

// Many drivers don't grant access to Leases, and refused requests trigger security alerts. This file
// makes searches rare while that is so, unless a claim or a deletion needs a current answer.

const (
	// pauseAfter is how long RBAC must refuse the searches before they pause. An API server that is
	// starting refuses them for a moment too.
	pauseAfter = time.Minute
	// pausedInterval is the time between two searches from then on.
	pausedInterval = 5 * time.Minute
)

// pauseIfDenied takes the result of each search, and reports whether the searches pause. They never do
// after a success, because other processes may then have records.
func (d *discovery) pauseIfDenied(err error, now time.Time) bool {
	switch {
	case d.done, !lacksRight(err):
		d.deniedSince = time.Time{}
	case d.deniedSince.IsZero():
		d.deniedSince = now
	}
	d.failure.paused = !d.deniedSince.IsZero() && now.Sub(d.deniedSince) >= pauseAfter

	// This search has also answered those who asked while it was running.
	d.askedAt = time.Time{}
	select {
	case <-d.asked:
	default:
	}
	return d.failure.paused
}

// askAgain starts a search if the last refusal is older than it could be without the pause. It returns
// until when a claim waits for that search, which wakes it; zero if there is none.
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
