package readbatch

import (
	"slices"
	"time"
)

const (
	// burstObjects is the number of watch events in a row, all for different objects, that start a burst. Claims that are processed one after
	// the other start none, because each claim and PersistentVolume has several events in a row.
	burstObjects = 8
	// burstGap is the time without watch events that ends a burst.
	burstGap = 250 * time.Millisecond
)

// burst detects that many objects change at the same time. The zero value has seen no event.
type burst struct {
	objects []string  // of the last events, all different
	last    time.Time // of the last event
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
