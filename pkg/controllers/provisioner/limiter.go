package provisioner

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/trace"
)

// limiter limits the number of concurrent CreateVolume calls with the same key: calls for volumes from one source
// (--max-creates-per-source). A claim over the limit waits in a queue and occupies no worker. When a seat becomes
// free, it is reserved for the first claim in the queue, and wake is called for that claim.
//
//	tryAcquire ──▶ has a seat ── release ──▶ removed, or busy
//	  │                 ▲
//	  └── waits ────────┘  retries before first calls
//
// A driver may continue to copy data between two calls of one operation. Such an operation is busy, and counts against
// the limit for first calls as if its call were running. It does not count for retries: they wait only for running
// calls, which have a deadline, so no retry waits forever.
//
// A nil *limiter has no limit. Safe for concurrent use.
type limiter struct {
	limit int
	wake  func(types.UID) // called without mu

	mu       sync.Mutex
	keys     map[string]*keyState // only keys that a claim has
	keyOf    map[types.UID]string // claim → its key
	draining bool                 // claims are not queued any more
}

// keyState has the claims with one key. Each claim is in only one of the fields.
type keyState struct {
	seats      map[types.UID]bool // true if the call is running, false if the seat is reserved
	busy       map[types.UID]bool // the driver continues the operation between two calls
	retries    []types.UID        // waiting, and an earlier call may be running
	firstCalls []types.UID        // waiting for the first call
}

// newLimiter returns nil, which has no limit, if limit is 0.
func newLimiter(limit int, wake func(types.UID)) *limiter {
	if limit <= 0 {
		return nil
	}
	return &limiter{limit: limit, wake: wake, keys: map[string]*keyState{}, keyOf: map[types.UID]string{}}
}

// markBusy adds the claim as busy: the driver may be continuing the operation of an earlier process.
func (l *limiter) markBusy(uid types.UID, key string) {
	if l == nil || key == "" {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.at(key).busy[uid], l.keyOf[uid] = true, key
}

// at returns the state of the key, and creates it if necessary. The caller holds mu.
func (l *limiter) at(key string) *keyState {
	s := l.keys[key]
	if s == nil {
		s = &keyState{seats: map[types.UID]bool{}, busy: map[types.UID]bool{}}
		l.keys[key] = s
	}
	return s
}

// tryAcquire reports whether the claim may make a call now. Then release must be called after it. Otherwise the claim
// is queued, and wake is called when it has a seat. The key "" has no limit. retry is true if an earlier call of the
// operation may be running.
func (l *limiter) tryAcquire(uid types.UID, key string, retry bool) bool {
	if l == nil || key == "" {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.at(key)
	queue := s.queue(retry)
	if slices.Contains(*queue, uid) {
		return false
	}
	if _, holds := s.seats[uid]; holds {
		s.seats[uid] = true
		return true
	}
	s.remove(uid)
	if s.hasSeat(l.limit, retry) {
		s.seats[uid], l.keyOf[uid] = true, key
		return true
	}
	if !l.draining {
		*queue, l.keyOf[uid] = append(*queue, uid), key
	}
	return false
}

// release removes the claim from its seat or queue. If busy is true, the driver continues the operation, and the claim
// counts as busy.
func (l *limiter) release(uid types.UID, busy bool) {
	if l == nil {
		return
	}
	for _, next := range l.releaseLocked(uid, busy) {
		l.wake(next)
	}
}

// releaseLocked is release without the calls of wake. It returns the claims to wake.
func (l *limiter) releaseLocked(uid types.UID, busy bool) []types.UID {
	l.mu.Lock()
	defer l.mu.Unlock()
	key, known := l.keyOf[uid]
	if !known {
		return nil
	}
	s := l.keys[key]
	s.remove(uid)
	if busy {
		s.busy[uid] = true
	} else {
		delete(l.keyOf, uid)
	}
	woken := s.reserve(l.limit)
	if len(s.seats)+len(s.busy)+len(s.retries)+len(s.firstCalls) == 0 {
		delete(l.keys, key)
	}
	return woken
}

// drain must be called when the queue of claims stops, since that does not process woken claims any more. Running calls
// keep their seats. Claims that wait or have a reserved seat are removed, and must call tryAcquire again.
func (l *limiter) drain() {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.draining = true
	for uid, key := range l.keyOf {
		if s := l.keys[key]; !s.seats[uid] {
			s.remove(uid)
			delete(l.keyOf, uid)
		}
	}
	maps.DeleteFunc(l.keys, func(_ string, s *keyState) bool { return len(s.seats) == 0 })
}

// waiting returns the number of claims in the queues.
func (l *limiter) waiting() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := 0
	for s := range maps.Values(l.keys) {
		n += len(s.retries) + len(s.firstCalls)
	}
	return n
}

// register registers a gauge of the claims in the queues.
func (l *limiter) register(registerer prometheus.Registerer) error {
	if l == nil || registerer == nil {
		return nil
	}
	return registerer.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Subsystem: "controller", Name: "creates_waiting_for_source",
		Help: "PVCs that are waiting because the limit of concurrent creates for their source is reached.",
	}, func() float64 { return float64(l.waiting()) }))
}

func (s *keyState) hasSeat(limit int, retry bool) bool {
	if retry {
		return len(s.seats) < limit
	}
	return len(s.seats)+len(s.busy) < limit
}

func (s *keyState) queue(retry bool) *[]types.UID {
	if retry {
		return &s.retries
	}
	return &s.firstCalls
}

// reserve reserves the free seats for claims in the queues, retries first, and returns these claims.
func (s *keyState) reserve(limit int) []types.UID {
	var reserved []types.UID
	for _, retry := range []bool{true, false} {
		for queue := s.queue(retry); len(*queue) > 0 && s.hasSeat(limit, retry); *queue = (*queue)[1:] {
			s.seats[(*queue)[0]] = false
			reserved = append(reserved, (*queue)[0])
		}
	}
	return reserved
}

func (s *keyState) remove(uid types.UID) {
	delete(s.seats, uid)
	delete(s.busy, uid)
	is := func(other types.UID) bool { return other == uid }
	s.retries, s.firstCalls = slices.DeleteFunc(s.retries, is), slices.DeleteFunc(s.firstCalls, is)
}

// acquireLimits reports whether the limits allow the next call of the operation now. If not, the claim is queued when
// they do.
func (c *Controller) acquireLimits(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, op provisioning.Operation,
) bool {
	key := source.Key(claim)
	if c.sourceLimiter.tryAcquire(claim.UID, key, op.Calls.Unanswered) {
		return true
	}
	trace.RecordRequeue(ctx)
	klog.FromContext(ctx).V(4).Info("The limit of concurrent creates for this source is reached, waiting", "source", key)
	return false
}

// releaseLimits releases what acquireLimits has acquired, unless the claim waits for a limit. next is the
// result of processing the claim.
func (c *Controller) releaseLimits(p *pass, next loop.Result) {
	if next == loop.Wait() {
		return
	}
	uid, op := p.uid, p.operation()
	// An operation counts as busy for at most RetryMax, so that a driver which never finishes it does not block other
	// claims.
	busyFor := time.Until(op.BusySince.Add(c.retryMax))
	c.sourceLimiter.release(uid, busyFor > 0)
	if busyFor > 0 && c.sourceLimiter != nil && op.Plan.Source.Kind != source.None {
		c.claims.AddAfter(uid, busyFor) // its backoff may be longer
	}
}
