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
	// objects holds the UIDs from the latest events, which are all different.
	objects []string
	// last is the time of the latest event.
	last time.Time
}

// observe adds a watch event for an object.
func (b *burst) observe(object string, now time.Time) {
	if !b.active(now) {
		if now.Sub(b.last) >= burstGap || slices.Contains(b.objects, object) {
			b.objects = b.objects[:0]
		}
		b.objects = append(b.objects, object)
	}
	b.last = now
}

// active reports whether a burst has started and not ended.
func (b *burst) active(now time.Time) bool {
	return len(b.objects) == burstObjects && now.Sub(b.last) < burstGap
}
