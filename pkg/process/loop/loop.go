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

// Process reconciles one key of a workqueue. It is never called concurrently for the same key. ctx
// is derived from the workCtx of Run, so ctx doesn't end as soon as a shutdown begins (see
// UntilStop). A panic has the same effect as returning Requeue.
type Process[K comparable] func(ctx context.Context, key K) Result

// Config configures a Loop.
type Config[K comparable] struct {
	// Name is required. It identifies the loop in logs, in the label "name" of the workqueue
	// metrics, and in the metric of recovered panics.
	Name string
	// Workers is the number of keys that are processed concurrently. With zero, none are processed.
	Workers int
	// Gate is optional. It is called before each key is processed, and may block to pause the loop.
	// It gets the stopCtx of Run, and returns an error only if that context has ended.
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
	// fair decides which queued key gets the next worker.
	fair *fairQueue[K]
	// retries tracks the failing keys and their backoff.
	retries *retries[K]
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

	// Both rate-limited queues share this delaying queue. It keeps one timer for each key, which is
	// set to the earliest time that was requested.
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

// DriverReconnected wakes a few failing keys of each StorageClass and error code, because a restart
// may have fixed the driver. To wake a key is to retry it before its backoff ends. A woken key that
// succeeds wakes more keys, as described for ObserveCall.
func (l *Loop[K]) DriverReconnected() { l.wake(l.retries.reconnected()) }

// WokenAfterReconnect reports whether the key was woken to repeat a call that failed before the
// driver reconnected. The result stays true until the key's next call.
func (l *Loop[K]) WokenAfterReconnect(key K) bool { return l.retries.wokenAfterReconnect(key) }

// WokenAfterSuccess reports whether the key is being processed because it was woken, and a new key
// of the same class has succeeded since this key last called the driver. See ObserveTypicalCall.
func (l *Loop[K]) WokenAfterSuccess(key K) bool { return l.retries.wokenAfterProbe(key) }

// Len returns the number of queued keys, without delayed ones.
func (l *Loop[K]) Len() int { return l.queue.Len() }

// Run processes keys until stopCtx ends, and returns when the last call of process has returned.
// process gets workCtx, which must end later than stopCtx, so that running calls can finish.
func (l *Loop[K]) Run(stopCtx, workCtx context.Context, process Process[K]) {
	logger := klog.LoggerWithName(klog.FromContext(workCtx), l.cfg.Name)
	workCtx = withStop(klog.NewContext(workCtx, logger), stopCtx)
	var workers sync.WaitGroup
	if l.cfg.Workers > 0 {
		workers.Go(func() { l.dispatch(stopCtx, workCtx, process, &workers) })
	}

	<-stopCtx.Done()
	l.fair.shutDown()
	l.queue.ShutDown()
	workers.Wait()
}

// dispatch starts a goroutine for each key, until the queue is shut down. A fixed set of workers
// would hold on to their large stacks while they are idle.
func (l *Loop[K]) dispatch(stopCtx, workCtx context.Context, process Process[K], workers *sync.WaitGroup) {
	for {
		assigned, ok := l.fair.assign()
		if !ok || stopCtx.Err() != nil {
			return
		}

		// Get returns the key that assign has just chosen.
		key, _ := l.queue.Get()
		finish := func() {
			l.queue.Done(key)
			l.fair.release(assigned)
		}
		if !l.waitAtGate(stopCtx, key) {
			finish()
			continue
		}

		// begin is called after Gate, so that a key can still be woken while it waits for the driver.
		wasWoken := l.retries.begin(key)
		workers.Go(func() {
			defer finish()
			growStack()
			l.processKey(workCtx, process, assigned, wasWoken)
		})
	}
}

// waitAtGate waits for Gate, and reports whether the key may be processed now. If Gate panics, the key
// is requeued with its backoff.
func (l *Loop[K]) waitAtGate(stopCtx context.Context, key K) bool {
	if l.cfg.Gate == nil {
		return true
	}
	err := Guard(stopCtx, l.cfg.Name, func() error { return l.cfg.Gate(stopCtx) })
	if _, panicked := errors.AsType[*PanicError](err); panicked {
		l.retries.begin(key)
		l.schedule(key, Requeue())
	}
	return err == nil
}

// processKey calls process for one key. If process panics, the key is requeued with its backoff.
func (l *Loop[K]) processKey(workCtx context.Context, process Process[K], assigned *job[K], wasWoken bool) {
	logger := klog.LoggerWithValues(klog.FromContext(workCtx), "key", assigned.key)
	waited := time.Since(assigned.queuedAt)
	var called atomic.Bool
	// process reports each of its driver calls to this function, through ObserveCall.
	ctx := context.WithValue(klog.NewContext(workCtx, logger), observerKey{}, func(err error, isTypical bool) {
		if !called.Swap(true) && l.cfg.Waited != nil {
			l.cfg.Waited(assigned.flow.Class, waited)
		}
		l.noteCall(assigned, err, isTypical)
	})

	result := Requeue() // This result remains if process panics.
	GuardFunc(ctx, l.cfg.Name, func() { result = process(ctx, assigned.key) })
	logger.V(5).Info("Processed", "result", result.String())

	// A woken key that made no call hasn't shown whether the driver works, so wake another.
	if wasWoken && !called.Load() {
		l.wake(l.retries.wakeReplacement(assigned.key))
	}
	l.schedule(assigned.key, result)
}

// noteCall remembers a failed call to the driver. After a successful call, it wakes keys that may
// now succeed too. A probe is an early retry that tests whether the storage has recovered.
func (l *Loop[K]) noteCall(assigned *job[K], err error, isTypical bool) {
	if err != nil {
		l.retries.callFailed(assigned.key, assigned.flow.Class, causeOf(err))
		if isTypical {
			l.retries.offerProbe(assigned.key)
		}
		return
	}

	if isTypical {
		l.wake(l.retries.chooseProbes(assigned.key, assigned.flow.Class, l.flowOf))
	}
	l.wake(l.retries.callSucceeded(assigned.key, assigned.flow.Class))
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
	case awaitAdd:
		// Other code adds the key again.
	}
}

// wakeDelay is the shortest delay for waking a key. With a delay, AddAfter sets the key's backoff
// timer to the earlier time. Without a delay, AddAfter would leave that timer running, and the
// timer could queue the key again while it is being processed.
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
// If the calls of a class time out, that class leaves a tenth of the workers to other classes until
// one of its calls succeeds. When a key succeeds after a failure, the loop wakes other keys of the
// class that failed with the same code and returned Requeue or RequeueBusy. It wakes them a few at
// a time, and wakes each key at most once during each backoff delay.
func ObserveCall(ctx context.Context, err error) { observeCall(ctx, err, false) }

// ObserveTypicalCall is like ObserveCall, for a call whose result says something about its whole
// class. When a typical call succeeds for a new key, the storage may have recovered. The loop may
// then wake a key whose own typical call has failed.
func ObserveTypicalCall(ctx context.Context, err error) { observeCall(ctx, err, true) }

func observeCall(ctx context.Context, err error, isTypical bool) {
	if observe, ok := ctx.Value(observerKey{}).(func(error, bool)); ok {
		observe(err, isTypical)
	}
}

// Result says when a processed key is processed again. The zero value is Done.
type Result struct {
	kind  resultKind
	delay time.Duration
}

type resultKind int

const (
	done resultKind = iota
	requeue
	requeueBusy
	requeueAfter
	awaitAdd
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
func Wait() Result { return Result{kind: awaitAdd} }

// String returns the result for logs.
func (r Result) String() string {
	if r.kind == requeueAfter {
		return "requeue after " + r.delay.String()
	}
	return [...]string{done: "done", requeue: "requeue", requeueBusy: "requeue: busy", awaitAdd: "wait"}[r.kind]
}

// Delay returns the argument of RequeueAfter, or zero for other results.
func (r Result) Delay() time.Duration { return r.delay }
