package loop

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// stopKey is the context key under which the context of Process carries the loop's stop context,
// which ends when a graceful shutdown begins.
type stopKey struct{}

func withStop(workCtx, stopCtx context.Context) context.Context {
	return context.WithValue(workCtx, stopKey{}, stopCtx)
}

// UntilStop returns a context for work that a graceful shutdown shouldn't wait for, such as a read.
// The context is derived from ctx. It also ends as soon as the loop is stopped, and then has the
// cause of the stop context. That works only if ctx is the context of Process, or is derived from
// it. Call the returned function to release the context's resources.
func UntilStop(ctx context.Context) (context.Context, context.CancelFunc) {
	return UntilAfterStop(ctx, 0)
}

// UntilAfterStop is like UntilStop, but the context outlasts the stop by the duration grace.
func UntilAfterStop(ctx context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	untilCtx, cancel := context.WithCancelCause(ctx)
	cancelNow := func() { cancel(context.Canceled) }
	stopCtx, ok := ctx.Value(stopKey{}).(context.Context)
	if !ok {
		return untilCtx, cancelNow
	}

	unregister := context.AfterFunc(stopCtx, func() {
		if grace > 0 {
			select {
			case <-untilCtx.Done():
			case <-time.After(grace):
			}
		}
		cancel(context.Cause(stopCtx))
	})
	return untilCtx, func() { unregister(); cancelNow() }
}

// Drain returns a context that has the values of stopCtx. After stopCtx ends, the new context lasts
// for timeout, so that work in flight can finish. Call the returned function to release its resources.
func Drain(stopCtx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	workCtx, cancel := context.WithCancelCause(context.WithoutCancel(stopCtx))
	unregister := context.AfterFunc(stopCtx, func() {
		time.AfterFunc(timeout, func() {
			cancel(fmt.Errorf("not finished within %s after the stop: %w",
				timeout, context.DeadlineExceeded))
		})
	})
	return workCtx, func() { unregister(); cancel(context.Canceled) }
}

// returnGrace is how long RunUntil waits for f after the end of its context.
const returnGrace = 200 * time.Millisecond

// RunUntil runs f with ctx, and restarts it after a panic. It returns when f returns, or shortly
// after ctx ends, even if f is still running. It is for functions that need no graceful shutdown
// and may be slow to notice the end of ctx. For example, a client-go reflector may sleep for up to
// a minute after a failed watch.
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
	case <-time.After(returnGrace):
	}
}

// finishInterval is the interval at which Finish checks for tasks.
const finishInterval = 500 * time.Millisecond

// Task is one attempt to finish the work that Key identifies.
type Task struct {
	Key string
	Do  func()
}

// Finish completes work during a shutdown, while the workers may still be running. It repeatedly
// calls unfinished, and runs the returned tasks. Tasks with different keys run concurrently. Finish
// returns when workCtx ends, or once workersDone is closed and no tasks are left.
func Finish(workCtx context.Context, workersDone <-chan struct{}, unfinished func() []Task) {
	var running sync.WaitGroup
	defer running.Wait()
	var runningKeys sync.Map

	for workCtx.Err() == nil {
		tasks := unfinished()
		// The select below sets workersDone to nil once the workers have ended.
		if len(tasks) == 0 && workersDone == nil {
			running.Wait() // A running task may still add another.
			if tasks = unfinished(); len(tasks) == 0 {
				return
			}
		}

		for _, task := range tasks {
			if _, isRunning := runningKeys.LoadOrStore(task.Key, true); isRunning {
				continue
			}
			running.Go(func() {
				defer runningKeys.Delete(task.Key)
				GuardFunc(workCtx, "drain", task.Do)
			})
		}

		select {
		case <-workCtx.Done():
		case <-workersDone:
			workersDone = nil // A nil channel is never selected again.
		case <-time.After(finishInterval):
		}
	}
}
