package operations

import (
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/apimachinery/pkg/types"
)

// entry is the current operation of a claim.
type entry struct {
	op     *Operation
	text   string // see slot; empty for a recovered operation
	status Status
	slot   *slot // nil while the operation is in the queue and after it left its slot
	// more are the slots of further recovered operations of the claim. Each is reported when the one before it has ended.
	more []*slot
}

// isRecovered reports whether an earlier process began the operation.
func (e *entry) isRecovered() bool { return e.slot != nil && e.slot.recovered }

// tracker keeps the operation of each claim, its state, and its slot or its place in the queue for a slot. It sends nothing. Store.mu
// guards it.
type tracker struct {
	cfg         *Config
	unprotected *prometheus.CounterVec // the metric, by reason

	slots      slots
	entries    map[types.UID]*entry // by claim
	queue      []*entry             // without a slot, oldest first
	namespaces map[string]int       // operations in slots, by namespace
	inSlots    int                  // operations in slots
	awaited    map[types.UID]bool   // claims for which Ended returned false
	callbacks  []func()             // calls of the listener, to be made without mu
}

func newTracker(cfg *Config) *tracker {
	return &tracker{
		cfg: cfg, unprotected: newUnprotected(), slots: slots{}, entries: map[types.UID]*entry{}, namespaces: map[string]int{},
		awaited: map[types.UID]bool{},
	}
}

// newUnprotected returns the counter operations_unprotected_total.
func newUnprotected() *prometheus.CounterVec {
	unprotected := prometheus.NewCounterVec(prometheus.CounterOpts{
		Subsystem: "controller", Name: "operations_unprotected_total",
		Help: "CreateVolume operations without a Lease, by reason.",
	}, []string{"reason"})
	for _, reason := range []string{"denied", "too_large"} {
		unprotected.WithLabelValues(reason) // exported with value 0
	}
	return unprotected
}

// enter gives a slot to the entry.
func (t *tracker) enter(e *entry, in *slot) {
	e.slot = in
	t.inSlots++
	t.namespaces[e.op.Claim.Namespace]++
}

// leave takes the slot from the entry. The slot itself does not change.
func (t *tracker) leave(e *entry) {
	e.slot = nil
	t.inSlots--
	if t.namespaces[e.op.Claim.Namespace]--; t.namespaces[e.op.Claim.Namespace] <= 0 {
		delete(t.namespaces, e.op.Claim.Namespace)
	}
}

// fits reports whether the limits allow one more operation in a slot.
func (t *tracker) fits(e *entry) bool {
	return t.inSlots < maxOperations && t.namespaces[e.op.Claim.Namespace] < maxOperations/2
}

// drop removes an operation from its slot or the queue.
func (t *tracker) drop(e *entry) {
	if e.slot == nil {
		t.queue = slices.DeleteFunc(t.queue, func(waiting *entry) bool { return waiting == e })
		return
	}
	if e.slot.op == e.op {
		e.slot.end(time.Now())
	}
	t.leave(e)
}

func (t *tracker) unprotect(e *entry, reason string, err error) {
	e.status = Status{State: Unprotected, Err: err}
	t.unprotected.WithLabelValues(reason).Inc()
}

// notify calls Listener.Changed.
func (t *tracker) notify(claim types.UID) {
	t.callbacks = append(t.callbacks, func() { t.cfg.Listener.Changed(claim) })
}

// notifyRecovered calls Listener.Recovered for an operation that this process has taken over.
func (t *tracker) notifyRecovered(e *entry) {
	e.status = Status{State: Recovered}
	op := *e.op
	t.callbacks = append(t.callbacks, func() { t.cfg.Listener.Recovered(op) })
}

// end ends an operation.
func (t *tracker) end(e *entry) {
	claim := e.op.Claim.UID
	t.drop(e)
	delete(t.entries, claim)
	if len(e.more) > 0 {
		t.setRecovered(e.more)
		return
	}
	if t.awaited[claim] && !t.slots.clearClaim(claim) {
		delete(t.awaited, claim)
		t.notify(claim)
	}
}

// addRecovered adds an operation that an earlier process began. It replaces an operation of the same claim that is not recorded yet: for
// that one the driver was not called, for the recovered one it may have been.
func (t *tracker) addRecovered(in *slot) {
	e, ok := t.entries[in.op.Claim.UID]
	switch {
	case !ok:
		t.setRecovered([]*slot{in})
	case e.status.State == Waiting && !e.isRecovered():
		more := e.more
		t.drop(e)
		t.setRecovered(append([]*slot{in}, more...))
	default:
		e.more = append(e.more, in)
	}
}

// setRecovered makes the operation in the first slot the current one of its claim.
func (t *tracker) setRecovered(in []*slot) {
	first := in[0]
	e := &entry{op: first.op, more: in[1:]}
	t.entries[e.op.Claim.UID] = e
	t.enter(e, first)
	if first.recorded {
		t.notifyRecovered(e)
	}
}

// assign gives slots to operations in the queue, but only to as many as can be written now. Those that wait are likely to replace an
// operation that has ended meanwhile, which saves a write.
func (t *tracker) assign() {
	free := maxRequests
	for _, slot := range t.slots {
		if slot.op != nil && !slot.recorded && slot.failures == 0 {
			free--
		}
	}
	var waiting []*entry
	for ; free > 0 && len(t.queue) > 0; t.queue = t.queue[1:] {
		e := t.queue[0]
		if t.cfg.ReadOnly {
			e.status = Status{State: Unprotected}
			t.notify(e.op.Claim.UID)
			continue
		}
		var into *slot
		if t.fits(e) {
			into = t.slots.choose(e.op.Claim.UID)
		}
		if into == nil {
			waiting = append(waiting, e)
			continue
		}
		into.begin(e.op, e.text)
		t.enter(e, into)
		free--
	}
	if len(waiting) > 0 {
		t.queue = append(waiting, t.queue...)
	}
}
