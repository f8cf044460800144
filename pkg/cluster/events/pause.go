package events

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/base/backoff"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
)

const (
	// pauseStart and pauseMax bound the time between two trials, which doubles after each.
	pauseStart = 2 * time.Second
	pauseMax   = 30 * time.Second
	// severalObjects is how many objects must fail in a row before others wait too.
	severalObjects = 3
	// maxHeldAge is the age at which a held event is dropped, so that a namespace that always fails
	// can't fill the backlog. The API server would have removed the event by then.
	maxHeldAge = time.Hour
)

var (
	errHeld    = errors.New("the event waits for the end of a pause")
	errTooLate = errors.New("the API server has failed to store events for an hour")
)

// pause spares an API server that answers events with a 5xx. It holds back the objects that have
// failed, and once there are several, all objects of their namespaces. From time to time, it lets a
// single event through as a trial. The first event that is written or refused ends the pause.
//
// Only a write can tell a failing server from a webhook that fails one namespace. So a namespace
// isn't held back until it has failed itself. pause is safe for concurrent use.
type pause struct {
	// requeue hands an object that was held back to the workers again.
	requeue func(objectKey)

	mu sync.Mutex
	// objects has the first few objects that have failed in a row. It is empty if there is no pause.
	objects []objectKey
	// failedAt has the last failure of each namespace. PersistentVolumes count as the namespace "".
	failedAt map[string]time.Time
	// held has the oldest event of each object that is held back.
	held []*pendingEvent
	// trials counts the trials so far, and the next one is due at nextTrial.
	trials    int
	nextTrial time.Time
	timer     *time.Timer
	disabled  bool
}

// admit returns nil if the event may be sent now, and errTooLate if it is to be dropped. After
// errHeld, the caller must leave the object alone until it is requeued.
func (p *pause) admit(pending *pendingEvent) error {
	key := objectKeyOf(pending.event)
	p.mu.Lock()
	defer p.mu.Unlock()

	_, namespaceFailed := p.failedAt[key.namespace]
	namespaceWaits := namespaceFailed && len(p.objects) >= severalObjects
	if !namespaceWaits && !slices.Contains(p.objects, key) {
		return nil
	}

	defer func() { p.timer.Reset(time.Until(p.nextTrial)) }()
	switch {
	case isTooLate(pending):
		return errTooLate
	case time.Now().Before(p.nextTrial):
		p.held = append(p.held, pending)
		return errHeld
	}
	p.trials++
	p.nextTrial = time.Now().Add(backoff.Delay(pauseStart, pauseMax, p.trials))
	return nil
}

func isTooLate(pending *pendingEvent) bool {
	return time.Since(pending.event.LastTimestamp.Time) >= maxHeldAge
}

// observe takes the result of an attempt to write an event of the object.
func (p *pause) observe(key objectKey, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case err == nil, apierr.Refused(err):
		p.end()
	case apierr.ServerFailed(err) && !p.disabled:
		if len(p.objects) == 0 {
			p.begin()
		}
		p.failedAt[key.namespace] = time.Now()
		if len(p.objects) < severalObjects && !slices.Contains(p.objects, key) {
			p.objects = append(p.objects, key)
		}
	}
}

// disable ends the pause and prevents further ones.
func (p *pause) disable() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.disabled = true
	p.end()
}

// begin starts a pause. The caller must hold mu.
func (p *pause) begin() {
	p.failedAt = map[string]time.Time{}
	p.trials = 0
	p.nextTrial = time.Now().Add(pauseStart)
	p.timer = time.AfterFunc(pauseStart, p.offerTrial)
}

// end requeues all held objects, and forgets the failures. The caller must hold mu.
func (p *pause) end() {
	if len(p.objects) == 0 {
		return
	}
	p.timer.Stop()
	p.release(func(*pendingEvent) bool { return true })
	p.objects = nil
	p.failedAt = nil
}

// offerTrial requeues the object for the next trial, and those whose event is to be dropped.
func (p *pause) offerTrial() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.release(isTooLate)
	if len(p.held) > 0 {
		trial := slices.MinFunc(p.held, p.compareForTrial)
		p.release(func(pending *pendingEvent) bool { return pending == trial })
	}
}

// compareForTrial puts the event first that has the least in common with the recent failures, so
// that events which a webhook fails can't take all trials. The caller must hold mu.
func (p *pause) compareForTrial(a, b *pendingEvent) int {
	return cmp.Or(
		p.failedAt[a.event.InvolvedObject.Namespace].Compare(p.failedAt[b.event.InvolvedObject.Namespace]),
		cmp.Compare(a.tries, b.tries),
		b.event.LastTimestamp.Compare(a.event.LastTimestamp.Time),
	)
}

// release requeues the objects of the held events that match. The caller must hold mu.
func (p *pause) release(matches func(*pendingEvent) bool) {
	p.held = slices.DeleteFunc(p.held, func(pending *pendingEvent) bool {
		isReleased := matches(pending)
		if isReleased {
			p.requeue(objectKeyOf(pending.event))
		}
		return isReleased
	})
}
