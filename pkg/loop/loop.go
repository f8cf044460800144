package loop

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"k8s.io/client-go/util/workqueue"
	"k8s.io/klog/v2"
)

// Process processes a key. It is never called concurrently for the same key. Its context is the work context of Run; see
// UntilStop. A panic has the same effect as Requeue.
type Process[K comparable] func(ctx context.Context, key K) Result

// Config configures a Loop.
type Config[K comparable] struct {
	// Name is the name in logs, the label "name" of the workqueue metrics, and the component of panics. Required.
	Name string
	// Workers is the number of keys that are processed concurrently. Zero means that no keys are processed.
	Workers int
	// Gate is called before each key is processed and may block to pause the loop. It gets the stop context of Run, and returns an
	// error only if that has ended. Nil means no pause.
	Gate func(ctx context.Context) error
	// RetryStart and RetryMax bound the exponential backoff of Requeue. Required.
	RetryStart, RetryMax time.Duration
	// BusyMax limits the backoff of RequeueBusy. Default: ten times RetryStart. It is at most RetryMax.
	BusyMax time.Duration
}

// Loop is a workqueue with its workers. Its methods may be called concurrently, also before Run.
type Loop[K comparable] struct {
	cfg     Config[K]
	queue   workqueue.TypedDelayingInterface[K]
	backoff backoff[K]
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
		cfg.BusyMax = 10 * cfg.RetryStart
	}
	cfg.BusyMax = min(cfg.BusyMax, cfg.RetryMax)
	return &Loop[K]{
		cfg:     cfg,
		queue:   workqueue.NewTypedDelayingQueueWithConfig(workqueue.TypedDelayingQueueConfig[K]{Name: cfg.Name}),
		backoff: newBackoff[K](cfg.RetryStart, cfg.RetryMax, cfg.BusyMax),
	}, nil
}

// Add queues the key without a delay, also if AddAfter or a backoff has delayed it. A key that is being processed is processed
// again afterwards. After Run has ended Add does nothing.
func (l *Loop[K]) Add(key K) { l.queue.Add(key) }

// AddAfter queues the key after d.
func (l *Loop[K]) AddAfter(key K, d time.Duration) { l.queue.AddAfter(key, d) }

// Forget resets the backoff of the key.
func (l *Loop[K]) Forget(key K) { l.backoff.forget(key) }

// Len returns the number of queued keys, without delayed ones.
func (l *Loop[K]) Len() int { return l.queue.Len() }

// Run processes keys until stop ends, and returns when the last call of process has returned. process gets the context work,
// which must end later than stop, so that these calls can finish.
func (l *Loop[K]) Run(stop, work context.Context, process Process[K]) {
	logger := klog.LoggerWithName(klog.FromContext(work), l.cfg.Name)
	work = withStop(klog.NewContext(work, logger), stop)
	var workers sync.WaitGroup
	if l.cfg.Workers > 0 {
		workers.Go(func() { l.dispatch(stop, work, process, &workers) })
	}
	<-stop.Done()
	l.queue.ShutDown()
	workers.Wait()
}

// dispatch starts a goroutine for each key, until the queue is shut down. A fixed set of workers would keep the memory of their
// grown stacks while they are idle.
func (l *Loop[K]) dispatch(stop, work context.Context, process Process[K], workers *sync.WaitGroup) {
	slots := make(chan struct{}, l.cfg.Workers)
	for {
		slots <- struct{}{}
		key, shutdown := l.queue.Get()
		if shutdown {
			return
		}
		// After ShutDown the queue still returns the queued keys.
		if stop.Err() != nil || !l.admit(stop, key) {
			l.queue.Done(key)
			<-slots
			continue
		}
		workers.Go(func() {
			defer func() { <-slots }()
			l.step(work, process, key)
		})
	}
}

// admit waits for Gate. It returns false if the key must not be processed now. After a panic of Gate the key is queued again with
// its backoff.
func (l *Loop[K]) admit(stop context.Context, key K) bool {
	if l.cfg.Gate == nil {
		return true
	}
	err := Guard(stop, l.cfg.Name, func() error { return l.cfg.Gate(stop) })
	if _, panicked := errors.AsType[*PanicError](err); panicked {
		l.queue.AddAfter(key, l.backoff.errors.When(key))
	}
	return err == nil
}

// step processes one key. After a panic it is queued again with its backoff.
func (l *Loop[K]) step(work context.Context, process Process[K], key K) {
	defer l.queue.Done(key)
	logger := klog.LoggerWithValues(klog.FromContext(work), "key", key)
	result := Requeue()
	_ = Guard(klog.NewContext(work, logger), l.cfg.Name, func() error {
		result = process(klog.NewContext(work, logger), key)
		return nil
	})
	logger.V(5).Info("Processed", "result", result.String())
	switch result.kind {
	case done:
		l.backoff.forget(key)
	case requeue:
		l.queue.AddAfter(key, l.backoff.errors.When(key))
	case requeueBusy:
		l.queue.AddAfter(key, l.backoff.nextBusy(key))
	case requeueAfter:
		l.queue.AddAfter(key, result.delay)
	case wait:
	}
}

// Drain returns a context with the values of stop that ends d after stop, so that work in flight can finish. Call the function to
// release its resources.
func Drain(stop context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	work, cancel := context.WithCancelCause(context.WithoutCancel(stop))
	release := context.AfterFunc(stop, func() {
		time.AfterFunc(d, func() { cancel(fmt.Errorf("not finished within %s after the stop: %w", d, context.DeadlineExceeded)) })
	})
	return work, func() { release(); cancel(context.Canceled) }
}

// leaveAfter is how long RunUntil waits for f after the end of its context.
const leaveAfter = 200 * time.Millisecond

// RunUntil runs f with ctx. It returns when f returns, or shortly after the end of ctx, even if f still runs. It is for functions
// that need no graceful shutdown and may notice the end of ctx late: a reflector of client-go may sleep for up to a minute after
// a failed watch.
func RunUntil(ctx context.Context, f func(context.Context)) {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		Restart(ctx, "background", f)
	}()
	select {
	case <-ended:
		return
	case <-ctx.Done():
	}
	select {
	case <-ended:
	case <-time.After(leaveAfter):
	}
}
