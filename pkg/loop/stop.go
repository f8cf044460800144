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

func withStop(work, stop context.Context) context.Context {
	return context.WithValue(work, stopKey{}, stop)
}

// UntilStop returns a context for work that a graceful shutdown shouldn't wait for. It is derived
// from ctx, and also ends once grace has passed after the loop was stopped, with the cause of the
// stop context. That requires ctx to be the context of Process, or derived from it. Call the
// returned function to release the context's resources.
func UntilStop(ctx context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	until, cancel := context.WithCancelCause(ctx)
	end := func() { cancel(context.Canceled) }
	stop, ok := ctx.Value(stopKey{}).(context.Context)
	if !ok {
		return until, end
	}

	release := context.AfterFunc(stop, func() {
		if grace > 0 {
			select {
			case <-until.Done():
			case <-time.After(grace):
			}
		}
		cancel(context.Cause(stop))
	})
	return until, func() { release(); end() }
}

// Drain returns a context that has the values of stop but ends d later, so that work in flight can
// finish. Call the returned function to release the context's resources.
func Drain(stop context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	work, cancel := context.WithCancelCause(context.WithoutCancel(stop))
	release := context.AfterFunc(stop, func() {
		time.AfterFunc(d, func() {
			cancel(fmt.Errorf("not finished within %s after the stop: %w",
				d, context.DeadlineExceeded))
		})
	})
	return work, func() { release(); cancel(context.Canceled) }
}

// leaveAfter is how long RunUntil waits for f after the end of its context.
const leaveAfter = 200 * time.Millisecond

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
	case <-time.After(leaveAfter):
	}
}

// finishRetry is the interval at which Finish checks for tasks.
const finishRetry = 500 * time.Millisecond

// Task is one attempt to finish the work that Key identifies.
type Task struct {
	Key string
	Do  func()
}

// Finish repeatedly runs the tasks that unfinished returns, while the process shuts down and the
// workers may still be running. It returns once workersDone is closed and no tasks are left, or
// when work ends. Tasks with different keys run concurrently.
func Finish(work context.Context, workersDone <-chan struct{}, unfinished func() []Task) {
	var running sync.WaitGroup
	defer running.Wait()
	var runningKeys sync.Map

	for work.Err() == nil {
		tasks := unfinished()
		if len(tasks) == 0 && workersDone == nil {
			running.Wait() // A running task may still add another.
			if tasks = unfinished(); len(tasks) == 0 {
				return
			}
		}

		for _, task := range tasks {
			if _, running := runningKeys.LoadOrStore(task.Key, true); running {
				continue
			}
			running.Go(func() {
				defer runningKeys.Delete(task.Key)
				GuardFunc(work, "drain", task.Do)
			})
		}

		select {
		case <-work.Done():
		case <-workersDone:
			workersDone = nil // This marks the workers as ended, and disables this case.
		case <-time.After(finishRetry):
		}
	}
}
