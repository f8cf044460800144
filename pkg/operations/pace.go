package operations

import (
	"slices"
	"time"
)

const (
	// fewRequests and manyRequests bound the concurrent requests while they are paced. An API server with a quarter of the
	// default capacity has seven seats for all leader elections.
	fewRequests  = 4
	manyRequests = 64
	// slowAnswer is the time after which a request is taken to have waited in a queue, where others wait behind it.
	slowAnswer = 500 * time.Millisecond
)

// pace limits the concurrent requests for Leases, and knows whether records come too late to wait for them. It sends
// nothing. Store.mu guards it.
//
// The limit is here and not in the transport, so that a write that has become needless while it waited is not sent.
type pace struct {
	// always is Config.SharesElectionPriority. Without it, the limit applies only while records are late.
	always bool

	limit, running       int
	shrunkAt, answeredAt time.Time
	waiting              []*slot // for a request to end, the oldest first

	// lateAt is the last sign that a record takes longer than recordWait; zero after a sign of the opposite.
	lateAt time.Time
	// probe is the Lease whose write was slow. While it has no operation it is written again, so that the
	// store notices the API server's recovery before a claim has to wait for it.
	probe *slot
}

// isLate reports whether claims go on without waiting for their records.
func (p *pace) isLate(now time.Time) bool { return now.Sub(p.lateAt) <= outageExpiry }

// missed notes that a claim has waited for its record in vain.
func (p *pace) missed(now time.Time) {
	p.lateAt = now
	p.limit = fewRequests
}

// hasRoom reports whether another request may start.
func (p *pace) hasRoom(now time.Time) bool {
	return p.running < max(p.limit, fewRequests) || !p.always && !p.isLate(now)
}

func (p *pace) started(now time.Time) {
	if p.running == 0 && now.Sub(p.answeredAt) > recordWait {
		p.limit = fewRequests // earlier answers say nothing about the API server now
	}
	p.running++
}

// answered doubles the limit with each round of quick answers that others have waited for, and halves it with each
// round of slow ones.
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

// written notes a successful write. Records stay late as long as some wait for their turn.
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

// pop returns the slot whose request may start now, nil for none. Those that somebody waits for go first.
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
