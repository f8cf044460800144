package loop

import "time"

// Result says when a processed key is processed again. The zero value is Done.
type Result struct {
	kind  kind
	delay time.Duration
}

type kind int

const (
	done kind = iota
	requeue
	requeueBusy
	requeueAfter
	wait
)

// Done resets the backoff of the key. The key is processed again after the next event.
func Done() Result { return Result{} }

// Requeue queues the key again after its backoff, which doubles and has jitter.
func Requeue() Result { return Result{kind: requeue} }

// RequeueBusy is Requeue for work that may be in progress elsewhere: the same backoff grows only by half.
func RequeueBusy() Result { return Result{kind: requeueBusy} }

// RequeueAfter queues the key again after d, without a delay if d ≤ 0. It does not change the backoff of the key.
func RequeueAfter(d time.Duration) Result { return Result{kind: requeueAfter, delay: d} }

// Wait does not queue the key: other code adds it again. It does not change the backoff of the key.
func Wait() Result { return Result{kind: wait} }

// String returns the result for logs.
func (r Result) String() string {
	if r.kind == requeueAfter {
		return "requeue after " + r.delay.String()
	}
	return [...]string{done: "done", requeue: "requeue", requeueBusy: "requeue: busy", wait: "wait"}[r.kind]
}

// Delay returns the argument of RequeueAfter, zero for other results.
func (r Result) Delay() time.Duration { return r.delay }
