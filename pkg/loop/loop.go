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

// Process processes a key. It is never called concurrently for the same key. Its context is the work context of Run;
// see UntilStop. A panic has the same effect as Requeue.
type Process[K comparable] func(ctx context.Context, key K) Result

// Config configures a Loop.
type Config[K comparable] struct {
	// Name is the name in logs, the label "name" of the workqueue metrics, and the component of panics. Required.
	Name string
	// Workers is the number of keys that are processed concurrently. Zero means that no keys are processed.
	Workers int
	// Gate is called before each key is processed and may block to pause the loop. It gets the stop context of Run, and
	// returns an error only if that has ended. Nil means no pause.
	Gate func(ctx context.Context) error
	// RetryStart and RetryMax bound the delays of Requeue and RequeueBusy. Required.
	RetryStart, RetryMax time.Duration
	// BusyMax, optional, is the longest delay of RequeueBusy if that is to be less than RetryMax.
	BusyMax time.Duration
	// Flow returns the flow of a key whenever that is added. It must be quick, and must not take a lock that a caller
	// of the Loop holds. Nil means that all keys have the same flow.
	Flow func(key K) Flow
	// Waited, optional, gets the time that a key waited for a worker and for Gate, if it then called the driver.
	Waited func(class string, waited time.Duration)
}

// Loop is a workqueue with its workers. Its methods may be called concurrently, also before Run.
type Loop[K comparable] struct {
	cfg Config[K]
	// queue and busy are the same queue with two rate limiters: that of Requeue and that of RequeueBusy.
	queue, busy workqueue.TypedRateLimitingInterface[K]
	fair        *fairQueue[K]
	retries     *retries[K]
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
	// This queue has the only timers: one for each key, set to the earliest time that was asked for.
	delaying := workqueue.NewTypedDelayingQueueWithConfig(workqueue.TypedDelayingQueueConfig[K]{
		Name:  cfg.Name,
		Queue: workqueue.NewTypedWithConfig(workqueue.TypedQueueConfig[K]{Name: cfg.Name, Queue: l.fair}),
	})
	limitedBy := func(g growth) workqueue.TypedRateLimitingInterface[K] {
		config := workqueue.TypedRateLimitingQueueConfig[K]{DelayingQueue: delaying}
		return workqueue.NewTypedRateLimitingQueueWithConfig[K](rateLimiter[K]{l.retries, g}, config)
	}
	l.queue = limitedBy(growth{start: cfg.RetryStart, limit: cfg.RetryMax, factor: 2})
	l.busy = limitedBy(growth{start: cfg.RetryStart, limit: cfg.BusyMax, factor: 1.5})
	return l, nil
}

// flowOf calls Config.Flow. That runs inside the workqueue, where a panic would lose the key or end the process.
func (l *Loop[K]) flowOf(key K) (flow Flow) {
	if l.cfg.Flow != nil {
		GuardFunc(context.Background(), l.cfg.Name, func() { flow = l.cfg.Flow(key) }) //nolint:forbidigo // a workqueue passes no context
	}
	return flow
}

// Add queues the key without a delay, also if AddAfter or a backoff has delayed it. A key that is being processed is
// processed again afterwards. After Run has ended Add does nothing.
func (l *Loop[K]) Add(key K) { l.queue.Add(key) }

// AddAfter queues the key after d.
func (l *Loop[K]) AddAfter(key K, d time.Duration) { l.queue.AddAfter(key, d) }

// Forget resets the backoff of the key.
func (l *Loop[K]) Forget(key K) { l.queue.Forget(key) }

// DriverReconnected retries a few failing keys of each class and error code without a delay, because a restart may have
// cured the driver. If they succeed, they wake the others; see ObserveCall.
func (l *Loop[K]) DriverReconnected() { l.wake(l.retries.reconnected()) }

// WokenAfterReconnect reports whether the key was woken to repeat a call that failed before the driver reconnected. It
// stays true until the next call of the key.
func (l *Loop[K]) WokenAfterReconnect(key K) bool { return l.retries.wokenAfterReconnect(key) }

// WokenAfterSuccess reports whether the key was woken for its current pass, and a new key of its class
// has succeeded since its last call; see ObserveTypicalCall.
func (l *Loop[K]) WokenAfterSuccess(key K) bool { return l.retries.wokenAfterProbe(key) }

// Len returns the number of queued keys, without delayed ones.
func (l *Loop[K]) Len() int { return l.queue.Len() }

// Run processes keys until stop ends, and returns when the last call of process has returned. process gets the context
// work, which must end later than stop, so that these calls can finish.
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

// dispatch starts a goroutine for each key, until the queue is shut down. A fixed set of workers would keep the memory
// of their grown stacks while they are idle.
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
		wasWoken := l.retries.begin(key) // This comes after Gate, so that a key that waits there for the driver can be woken.
		workers.Go(func() {
			defer finish()
			growStack()
			l.step(work, process, t, wasWoken)
		})
	}
}

// admit waits for Gate. It returns false if the key must not be processed now. After a panic of Gate the key is queued
// again with its backoff.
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

// step processes one key. After a panic it is queued again with its backoff.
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

	if wasWoken && !called.Load() {
		l.wake(l.retries.passOn(t.key))
	}
	l.schedule(t.key, result)
}

// noteCall remembers a failed call, or wakes the keys that may succeed like this one.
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
		l.busy.AddRateLimited(key)
	case requeueAfter:
		l.queue.AddAfter(key, result.delay)
	case wait:
	}
}

// wakeDelay is the shortest delay of a wake-up. Without one, AddAfter would not move the timer of the key, which could
// then queue it again during its pass.
const wakeDelay = 10 * time.Millisecond

func (l *Loop[K]) wake(wakeUps []wakeUp[K]) {
	for _, w := range wakeUps {
		l.queue.AddAfter(w.key, max(time.Until(w.at), wakeDelay))
	}
}

// observerKey is the key of the function behind ObserveCall in the context of Process.
type observerKey struct{}

// ObserveCall tells the loop the result of a call that was sent to the driver: nil, or an error with a gRPC status. ctx
// must be the context of Process or derived from it, else nothing happens.
//
// A class whose calls run into their deadline leaves a tenth of the workers to other classes until a call succeeds.
// When a key succeeds after a failure, the keys of its class that failed with the same code and returned Requeue or
// RequeueBusy are retried early: gradually, and each at most once in its current delay.
func ObserveCall(ctx context.Context, err error) { observeCall(ctx, err, false) }

// ObserveTypicalCall is ObserveCall for a call whose result says something about its whole class. If a
// new key succeeds with one, a key that has failed with one is retried early.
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
