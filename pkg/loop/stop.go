package loop

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// stopKey is the key of the stop context in the context of Process.
type stopKey struct{}

func withStop(work, stop context.Context) context.Context {
	return context.WithValue(work, stopKey{}, stop)
}

// UntilStop returns a context derived from ctx that also ends, with the cause of the stop context, when grace has
// passed after the stop of the loop. It is for work that a graceful shutdown should not wait for. ctx must be the
// context of Process or derived from it, else only its own end counts. Call the function to release the resources of
// the context.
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

// Drain returns a context with the values of stop that ends d after stop, so that work in flight can finish. Call the
// function to release its resources.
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

// RunUntil runs f with ctx. It returns when f returns, or shortly after the end of ctx, even if f still runs. It is for
// functions that need no graceful shutdown and may notice the end of ctx late: a reflector of client-go may sleep for
// up to a minute after a failed watch.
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

// finishRetry is the interval in which Finish looks for tasks.
const finishRetry = 500 * time.Millisecond

// Task is one attempt to finish the work that Key identifies.
type Task struct {
	Key string
	Do  func()
}

// Finish runs the tasks that unfinished returns, repeatedly, while the process shuts down. It runs concurrently with
// the workers, and returns when these have ended (worked is closed) and no tasks are left, or when work ends. Tasks
// with different keys run concurrently.
func Finish(work context.Context, worked <-chan struct{}, unfinished func() []Task) {
	var running sync.WaitGroup
	defer running.Wait()
	var active sync.Map // keys of running tasks
	for work.Err() == nil {
		tasks := unfinished()
		if len(tasks) == 0 && worked == nil {
			running.Wait() // an ending task may add another one
			if tasks = unfinished(); len(tasks) == 0 {
				return
			}
		}
		for _, task := range tasks {
			if _, running := active.LoadOrStore(task.Key, true); running {
				continue
			}
			running.Go(func() {
				defer active.Delete(task.Key)
				GuardFunc(work, "drain", task.Do)
			})
		}
		select {
		case <-work.Done():
		case <-worked:
			worked = nil
		case <-time.After(finishRetry):
		}
	}
}
