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
	// API server, where it delayed other requests.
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
	// queue holds the slots whose requests the limit holds back, oldest first. A slot is the Store's
	// state for one Lease.
	queue []*slot

	// lateAt is the time of the latest sign that a record takes longer than recordWait. It is reset
	// to zero when records are on time again.
	lateAt time.Time
	// probe is the slot whose write was slow. While it has no operation, its Lease is rewritten
	// periodically, to notice the API server's recovery without making a claim wait.
	probe *slot
}

// recordsAreLate reports whether a record has recently taken too long to write. CreateVolume calls
// then proceed without waiting for their records.
func (p *pace) recordsAreLate(now time.Time) bool { return now.Sub(p.lateAt) <= outageExpiry }

// markRecordsLate is called when a CreateVolume call has waited for its record in vain.
func (p *pace) markRecordsLate(now time.Time) {
	p.lateAt = now
	p.limit = fewRequests
}

// hasRoom reports whether another request may start. That is the case below the limit, and whenever
// the limit doesn't apply.
func (p *pace) hasRoom(now time.Time) bool {
	return p.running < max(p.limit, fewRequests) ||
		!p.alwaysLimited && !p.recordsAreLate(now)
}

func (p *pace) noteStart(now time.Time) {
	if p.running == 0 && now.Sub(p.answeredAt) > recordWait {
		p.limit = fewRequests // Old responses say nothing about the API server's current load.
	}
	p.running++
}

// noteAnswer counts a request as ended, and adapts the limit to its latency.
func (p *pace) noteAnswer(sentAt, now time.Time, err error) {
	p.running--
	p.answeredAt = now

	switch slow := now.Sub(sentAt) > slowAnswer; {
	case slow && !sentAt.Before(p.shrunkAt):
		// Requests that were sent before the limit was last halved don't halve it again.
		p.limit = max(p.limit/2, fewRequests)
		p.shrunkAt = now
	case !slow && err == nil && len(p.queue) > 0:
		// While other requests are queued, each quick success raises the limit by one. A full round
		// of quick successes therefore doubles the limit.
		p.limit = min(p.limit+1, manyRequests)
	}
}

// noteWrite updates whether records are late, after a successful write of the slot's Lease.
func (p *pace) noteWrite(slot *slot, sentAt, now time.Time) {
	// Records are late if this write was too slow. If they were late already, they stay late for as
	// long as a caller is waiting for a request in the queue.
	if now.Sub(sentAt) >= recordWait ||
		p.recordsAreLate(now) && slices.ContainsFunc(p.queue, isAwaited) {
		p.lateAt = now
		p.probe = slot
		return
	}
	p.lateAt = time.Time{}
	p.probe = nil
}

func (p *pace) push(slot *slot) {
	if !slot.queued {
		slot.queued = true
		p.queue = append(p.queue, slot)
	}
}

// pop returns a slot whose request may start now, or nil if there is none. Slots that a caller is
// waiting for go first.
func (p *pace) pop(now time.Time) *slot {
	if len(p.queue) == 0 || !p.hasRoom(now) {
		return nil
	}
	i := max(slices.IndexFunc(p.queue, isAwaited), 0)
	slot := p.queue[i]
	p.queue = slices.Delete(p.queue, i, i+1)
	slot.queued = false
	return slot
}

func isAwaited(s *slot) bool { return s.awaited }
