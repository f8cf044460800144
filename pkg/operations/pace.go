package operations

import (
	"slices"
	"time"
)

const (
	// fewRequests and manyRequests are the lowest and the highest limit for concurrent requests. An
	// API server with a quarter of the default capacity has only seven seats (in API Priority and
	// Fairness) for all leader elections.
	fewRequests  = 4
	manyRequests = 64
	// slowAnswer is the latency above which a request is assumed to have waited in a queue of the
	// API server, with other requests behind it.
	slowAnswer = 500 * time.Millisecond
)

// pace limits the concurrent requests for the Leases that record operations. It also tracks whether
// records are late, which means that writing them takes longer than a CreateVolume call should
// wait. It sends no requests itself, and Store.mu guards it.
//
// The limit is applied here and not in the transport, so that a write isn't sent if it has become
// unnecessary while it waited.
type pace struct {
	// alwaysLimited makes the limit apply even while records aren't late.
	alwaysLimited bool

	// limit is how many requests may run at once. It adapts to the API server's latency.
	limit   int
	running int
	// shrunkAt is when a slow response last halved the limit.
	shrunkAt   time.Time
	answeredAt time.Time
	// waiting holds the slots (Leases) whose requests are waiting for their turn, oldest first.
	waiting []*slot

	// lateAt is the time of the latest sign that a record takes longer than recordWait. It is reset
	// to zero when records are on time again.
	lateAt time.Time
	// probe is the slot whose write was slow. While it has no operation, its Lease is rewritten
	// periodically, to notice the API server's recovery without making a claim wait.
	probe *slot
}

// isLate reports whether records are late, so that claims proceed without waiting for them.
func (p *pace) isLate(now time.Time) bool { return now.Sub(p.lateAt) <= outageExpiry }

// missed notes that a claim has waited for its record in vain.
func (p *pace) missed(now time.Time) {
	p.lateAt = now
	p.limit = fewRequests
}

// hasRoom reports whether another request may start.
func (p *pace) hasRoom(now time.Time) bool {
	return p.running < max(p.limit, fewRequests) || !p.alwaysLimited && !p.isLate(now)
}

func (p *pace) started(now time.Time) {
	if p.running == 0 && now.Sub(p.answeredAt) > recordWait {
		p.limit = fewRequests // Old responses say nothing about the API server's current load.
	}
	p.running++
}

// answered counts a request as ended, and adapts the limit. A round of quick responses doubles the
// limit if other requests are waiting, and a round of slow responses halves it.
func (p *pace) answered(sent, now time.Time, err error) {
	p.running--
	p.answeredAt = now
	switch slow := now.Sub(sent) > slowAnswer; {
	case slow && !sent.Before(p.shrunkAt):
		p.limit = max(p.limit/2, fewRequests)
		p.shrunkAt = now
	case !slow && err == nil && len(p.waiting) > 0:
		p.limit = min(p.limit+1, manyRequests)
	}
}

// written notes a successful write, and updates whether records are late. Late records stay late
// for as long as a caller is waiting for a queued request.
func (p *pace) written(by *slot, sent, now time.Time) {
	if now.Sub(sent) >= recordWait || p.isLate(now) && slices.ContainsFunc(p.waiting, isAwaited) {
		p.lateAt = now
		p.probe = by
		return
	}
	p.lateAt = time.Time{}
	p.probe = nil
}

func (p *pace) push(slot *slot) {
	if !slot.queued {
		slot.queued = true
		p.waiting = append(p.waiting, slot)
	}
}

// pop returns a slot whose request may start now, or nil if there is none. Slots that a caller is
// waiting for go first.
func (p *pace) pop(now time.Time) *slot {
	if len(p.waiting) == 0 || !p.hasRoom(now) {
		return nil
	}
	i := max(slices.IndexFunc(p.waiting, isAwaited), 0)
	slot := p.waiting[i]
	p.waiting = slices.Delete(p.waiting, i, i+1)
	slot.queued = false
	return slot
}

func isAwaited(s *slot) bool { return s.awaited }
