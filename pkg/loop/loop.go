package loop

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/client-go/util/workqueue"
	"k8s.io/klog/v2"
)

// Process reconciles one key. It is never called concurrently for the same key. Its context derives
// from the work context of Run, so it outlasts the start of a shutdown (see UntilStop). A panic has
// the same effect as returning Requeue.
type Process[K comparable] func(ctx context.Context, key K) Result

// Config configures a Loop.
type Config[K comparable] struct {
	// Name is required. It identifies the loop in logs, in the label "name" of the workqueue
	// metrics, and in the metric of recovered panics.
	Name string
	// Workers is the number of keys that are processed concurrently. With zero, none are processed.
	Workers int
	// Gate is optional. It is called before each key is processed, and may block to pause the loop.
	// It gets the stop context of Run, and returns an error only if that context has ended.
	Gate func(ctx context.Context) error
	// RetryStart and RetryMax are required, and bound the delays of Requeue and RequeueBusy.
	RetryStart time.Duration
	RetryMax   time.Duration
	// BusyMax is optional, and lowers the longest delay of RequeueBusy below RetryMax.
	BusyMax time.Duration
	// Flow returns a key's class and namespace each time the key is added. It must be quick, and must
	// not take a lock that a caller of the Loop holds. If it is nil, all keys have the same flow.
	Flow func(key K) Flow
	// Waited is optional. For each key that goes on to call the driver, it receives how long the
	// key waited for a worker and for Gate.
	Waited func(class string, waited time.Duration)
}

// Loop is a workqueue with its workers. Its methods may be called concurrently, also before Run.
type Loop[K comparable] struct {
	cfg Config[K]
	// queue and busyQueue are the same queue, with the rate limiters of Requeue and RequeueBusy.
	queue     workqueue.TypedRateLimitingInterface[K]
	busyQueue workqueue.TypedRateLimitingInterface[K]
	fair      *fairQueue[K]
	retries   *retries[K]
}

// New returns a Loop. It processes no keys before Run.
func New[K comparable](cfg Config[K]) (*Loop[K], error) {
	var errs []error
	if cfg.Name == "" {
		errs = append(errs, errors.New("no name"))
	}
	if cfg.RetryStart <= 0 || cfg.RetryMax <= 0 {
		errs = append(errs, errors.New("RetryStart and RetryMax must be positive"))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("loop %q: %w", cfg.Name, err)
	}

	if cfg.BusyMax <= 0 {
		cfg.BusyMax = cfg.RetryMax
	}
	cfg.BusyMax = min(cfg.BusyMax, cfg.RetryMax)

	l := &Loop[K]{cfg: cfg, retries: newRetries[K]()}
	l.fair = newFairQueue(cfg.Workers, l.flowOf, l.retries)

	// All timers are in this queue. It has one for each key, set to the earliest requested time.
	delaying := workqueue.NewTypedDelayingQueueWithConfig(workqueue.TypedDelayingQueueConfig[K]{
		Name:  cfg.Name,
		Queue: workqueue.NewTypedWithConfig(workqueue.TypedQueueConfig[K]{Name: cfg.Name, Queue: l.fair}),
	})
	limitedBy := func(g growth) workqueue.TypedRateLimitingInterface[K] {
		config := workqueue.TypedRateLimitingQueueConfig[K]{DelayingQueue: delaying}
		return workqueue.NewTypedRateLimitingQueueWithConfig[K](rateLimiter[K]{l.retries, g}, config)
	}
	l.queue = limitedBy(growth{start: cfg.RetryStart, limit: cfg.RetryMax, factor: 2})
	l.busyQueue = limitedBy(growth{start: cfg.RetryStart, limit: cfg.BusyMax, factor: 1.5})
	return l, nil
}

// flowOf calls Config.Flow and recovers from a panic. It runs inside the workqueue, where a panic
// would lose the key or end the process.
func (l *Loop[K]) flowOf(key K) (flow Flow) {
	if l.cfg.Flow != nil {
		GuardFunc(context.Background(), l.cfg.Name, func() { flow = l.cfg.Flow(key) }) //nolint:forbidigo // A workqueue passes no context.
	}
	return flow
}

// Add queues the key immediately, even if AddAfter or a backoff has delayed it. A key that is being
// processed is processed again afterwards. Add does nothing once Run has ended.
func (l *Loop[K]) Add(key K) { l.queue.Add(key) }

// AddAfter queues the key after d.
func (l *Loop[K]) AddAfter(key K, d time.Duration) { l.queue.AddAfter(key, d) }

// Forget resets the backoff of the key.
func (l *Loop[K]) Forget(key K) { l.queue.Forget(key) }

// DriverReconnected wakes a few failing keys of each class and error code, because a restart may
// have fixed the driver. To wake a key is to retry it before its backoff ends. If those keys
// succeed, they wake the others, as described for ObserveCall.
func (l *Loop[K]) DriverReconnected() { l.wake(l.retries.reconnected()) }

// WokenAfterReconnect reports whether the key was woken to repeat a call that failed before the
// driver reconnected. The result stays true until the key's next call.
func (l *Loop[K]) WokenAfterReconnect(key K) bool { return l.retries.wokenAfterReconnect(key) }

// WokenAfterSuccess reports whether the key is being processed because it was woken, and a new key
// of its class has succeeded since its last call. See ObserveTypicalCall.
func (l *Loop[K]) WokenAfterSuccess(key K) bool { return l.retries.wokenAfterProbe(key) }

// Len returns the number of queued keys, without delayed ones.
func (l *Loop[K]) Len() int { return l.queue.Len() }

// Run processes keys until stop ends, and returns when the last call of process has returned.
// process gets the context work, which must end later than stop, so that running calls can finish.
func (l *Loop[K]) Run(stop, work context.Context, process Process[K]) {
	logger := klog.LoggerWithName(klog.FromContext(work), l.cfg.Name)
	work = withStop(klog.NewContext(work, logger), stop)
	var workers sync.WaitGroup
	if l.cfg.Workers > 0 {
		workers.Go(func() { l.dispatch(stop, work, process, &workers) })
	}

	<-stop.Done()
	l.fair.shutDown()
	l.queue.ShutDown()
	workers.Wait()
}

// dispatch starts a goroutine for each key, until the queue is shut down. A fixed set of workers
// would hold on to their large stacks while they are idle.
func (l *Loop[K]) dispatch(stop, work context.Context, process Process[K], workers *sync.WaitGroup) {
	for {
		t, ok := l.fair.assign()
		if !ok || stop.Err() != nil {
			return
		}

		key, _ := l.queue.Get()
		finish := func() {
			l.queue.Done(key)
			l.fair.release(t)
		}
		if !l.admit(stop, key) {
			finish()
			continue
		}

		// This comes after Gate, so that a key that waits there for the driver can still be woken.
		wasWoken := l.retries.begin(key)
		workers.Go(func() {
			defer finish()
			growStack()
			l.step(work, process, t, wasWoken)
		})
	}
}

// admit waits for Gate, and reports whether the key may be processed now. If Gate panics, the key
// is requeued with its backoff.
func (l *Loop[K]) admit(stop context.Context, key K) bool {
	if l.cfg.Gate == nil {
		return true
	}
	err := Guard(stop, l.cfg.Name, func() error { return l.cfg.Gate(stop) })
	if _, panicked := errors.AsType[*PanicError](err); panicked {
		l.retries.begin(key)
		l.schedule(key, Requeue())
	}
	return err == nil
}

// step processes one key. If process panics, the key is requeued with its backoff.
func (l *Loop[K]) step(work context.Context, process Process[K], t *ticket[K], wasWoken bool) {
	logger := klog.LoggerWithValues(klog.FromContext(work), "key", t.key)
	waited := time.Since(t.queued)
	var called atomic.Bool
	ctx := context.WithValue(klog.NewContext(work, logger), observerKey{}, func(err error, mayProbe bool) {
		if !called.Swap(true) && l.cfg.Waited != nil {
			l.cfg.Waited(t.flow.Class, waited)
		}
		l.noteCall(t, err, mayProbe)
	})

	result := Requeue()
	GuardFunc(ctx, l.cfg.Name, func() { result = process(ctx, t.key) })
	logger.V(5).Info("Processed", "result", result.String())

	// A woken key that made no call hasn't shown whether the driver works, so wake another.
	if wasWoken && !called.Load() {
		l.wake(l.retries.passOn(t.key))
	}
	l.schedule(t.key, result)
}

// noteCall remembers a failed call. After a successful one, it wakes keys that may now succeed too.
func (l *Loop[K]) noteCall(t *ticket[K], err error, mayProbe bool) {
	if err != nil {
		l.retries.callFailed(t.key, t.flow.Class, causeOf(err))
		if mayProbe {
			l.retries.offerProbe(t.key)
		}
		return
	}

	if mayProbe {
		l.wake(l.retries.chooseProbes(t.key, t.flow.Class, l.flowOf))
	}
	l.wake(l.retries.callSucceeded(t.key, t.flow.Class))
}

// schedule queues the key as the result says.
func (l *Loop[K]) schedule(key K, result Result) {
	switch result.kind {
	case done:
		l.queue.Forget(key)
	case requeue:
		l.queue.AddRateLimited(key)
	case requeueBusy:
		l.busyQueue.AddRateLimited(key)
	case requeueAfter:
		l.queue.AddAfter(key, result.delay)
	case wait:
		// Other code adds the key again.
	}
}

// wakeDelay is the shortest delay for waking a key. Without a delay, AddAfter would leave the key's
// timer in place, which could then queue the key again while it is being processed.
const wakeDelay = 10 * time.Millisecond

func (l *Loop[K]) wake(wakeUps []wakeUp[K]) {
	for _, w := range wakeUps {
		l.queue.AddAfter(w.key, max(time.Until(w.at), wakeDelay))
	}
}

// observerKey is the context key for the function that ObserveCall calls.
type observerKey struct{}

// ObserveCall tells the loop the result of a call to the driver, which is nil or an error with a
// gRPC status. It does nothing unless ctx is the context of Process, or is derived from it.
//
// A class whose calls time out leaves a tenth of the workers to other classes until a call
// succeeds. When a key succeeds after a failure, the keys of its class that failed with the same
// code and returned Requeue or RequeueBusy are retried early. That happens gradually, and at most
// once during each delay of a key.
func ObserveCall(ctx context.Context, err error) { observeCall(ctx, err, false) }

// ObserveTypicalCall is like ObserveCall, for a call whose result says something about its whole
// class. When such a call succeeds for a new key, a key that failed with one is retried early.
func ObserveTypicalCall(ctx context.Context, err error) { observeCall(ctx, err, true) }

func observeCall(ctx context.Context, err error, mayProbe bool) {
	if observe, ok := ctx.Value(observerKey{}).(func(error, bool)); ok {
		observe(err, mayProbe)
	}
}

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

// RequeueBusy is like Requeue, for work that may be in progress elsewhere. It uses the same
// backoff, but increases it only by half.
func RequeueBusy() Result { return Result{kind: requeueBusy} }

// RequeueAfter queues the key again after d, or at once if d ≤ 0. It doesn't change the key's backoff.
func RequeueAfter(d time.Duration) Result { return Result{kind: requeueAfter, delay: d} }

// Wait leaves it to other code to add the key again. It doesn't change the key's backoff.
func Wait() Result { return Result{kind: wait} }

// String returns the result for logs.
func (r Result) String() string {
	if r.kind == requeueAfter {
		return "requeue after " + r.delay.String()
	}
	return [...]string{done: "done", requeue: "requeue", requeueBusy: "requeue: busy", wait: "wait"}[r.kind]
}

// Delay returns the argument of RequeueAfter, or zero for other results.
func (r Result) Delay() time.Duration { return r.delay }
