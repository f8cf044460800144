package readbatch

import (
	"slices"
	"time"
)

const (
	// burstObjects is how many consecutive watch events, all for different objects, start a burst.
	// Claims that are processed one at a time don't start a burst, because each claim and each
	// PersistentVolume has several consecutive events.
	burstObjects = 8
	// burstGap is the time without watch events that ends a burst.
	burstGap = 250 * time.Millisecond
)

// burst detects from watch events that many objects are changing at the same time. The zero value
// is ready to use.
type burst struct {
	// uids holds the objects of the latest events, which are all different. It stops growing once a
	// burst has started.
	uids        []string
	lastEventAt time.Time
}

// observe adds a watch event for an object.
func (b *burst) observe(uid string, now time.Time) {
	if !b.active(now) {
		// A gap between events, or a second event for the same object, restarts the count.
		if now.Sub(b.lastEventAt) >= burstGap || slices.Contains(b.uids, uid) {
			b.uids = b.uids[:0]
		}
		b.uids = append(b.uids, uid)
	}
	b.lastEventAt = now
}

// active reports whether a burst has started and not ended.
func (b *burst) active(now time.Time) bool {
	return len(b.uids) == burstObjects && now.Sub(b.lastEventAt) < burstGap
}
