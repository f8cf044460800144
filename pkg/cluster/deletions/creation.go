package deletions

import (
	"slices"
	"time"
)

// Creation is a running CreateVolume call, whose volume a concurrent DeleteVolume call might erase.
// The handle is unknown until the call returns, so each deletion that ends meanwhile is collected.
type Creation struct {
	tracker *Tracker
	claim   claimUID
	began   time.Time
	// overlapped has the handles of the DeleteVolume calls that have ended meanwhile. tracker.mu
	// guards it.
	overlapped []string
}

// BeginCreation must precede the CreateVolume call of a claim. The caller must call End.
func (t *Tracker) BeginCreation(claim claimUID) *Creation {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := &Creation{tracker: t, claim: claim, began: time.Now()}
	put(&t.creations, claim, c)
	return c
}

// Began returns when the creation began.
func (c *Creation) Began() time.Time { return c.began }

// Overlaps reports whether the driver may have worked on a deletion of the volume since the creation
// began. It misses a call that is still running, so ask Tracker.Await first.
func (c *Creation) Overlaps(handle string) bool {
	c.tracker.mu.Lock()
	defer c.tracker.mu.Unlock()
	for _, d := range c.tracker.byHandle[handle] {
		if d.isUnsettled(c.began) {
			return true
		}
	}
	return slices.Contains(c.overlapped, handle)
}

// End stops collecting deletions.
func (c *Creation) End() {
	c.tracker.mu.Lock()
	defer c.tracker.mu.Unlock()
	delete(c.tracker.creations, c.claim)
}
