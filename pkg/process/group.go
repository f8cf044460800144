package process

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

// slowStopLogInterval is the time between log messages about a part that is slow to stop.
const slowStopLogInterval = 10 * time.Second

// Group runs the long-lived parts of a process, and stops them one at a time, in reverse order. Its
// methods must be called from a single goroutine.
//
//	Go(http) → Go(informers) → Go(leader) → Wait
//	a signal arrives, or a part fails → leader ends → informers end → http ends
type Group struct {
	logger klog.Logger
	// stopping is closed when the group's context ends.
	stopping <-chan struct{}
	// cause returns why the group's context has ended, or nil while the group is running.
	cause func() error
	// cancel cancels the group's context.
	cancel context.CancelCauseFunc
	parts  []*part
}

// part is a goroutine that Group.Go has started.
type part struct {
	name string
	stop context.CancelCauseFunc
	// done is closed when the goroutine has returned.
	done chan struct{}
	// err is the part's failure, if any. It is written before done is closed.
	err error
}

// NewGroup returns a group and its context, which ends when ctx ends or a part fails. Use that
// context for the steps between two calls of Go, such as waiting for caches.
func NewGroup(ctx context.Context) (*Group, context.Context) {
	groupCtx, cancel := context.WithCancelCause(ctx)
	return &Group{
		logger:   klog.FromContext(ctx),
		stopping: groupCtx.Done(),
		cancel:   cancel,
		cause:    func() error { return context.Cause(groupCtx) },
	}, groupCtx
}

// Go starts a part. The part's context has the values of ctx, but ends only when it is this part's
// turn to stop, and run must then return. If run returns an error before that, or panics, the group
// stops with that error as its cause. If run returns nil, the group continues. Go does nothing once
// the group's context has ended.
func (g *Group) Go(ctx context.Context, name string, run func(context.Context) error) {
	if g.cause() != nil {
		return
	}

	partCtx, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	p := &part{name: name, stop: stop, done: make(chan struct{})}
	g.parts = append(g.parts, p)

	go func() {
		defer close(p.done)
		err := loop.Guard(partCtx, name, func() error { return run(partCtx) })
		// A part that returns its context's error after it was told to stop hasn't failed.
		stoppedAsAsked := partCtx.Err() != nil &&
			(errors.Is(err, context.Canceled) || errors.Is(err, context.Cause(partCtx)))
		if err == nil || stoppedAsAsked {
			return
		}
		p.err = fmt.Errorf("%s: %w", name, err)
		g.cancel(p.err)
	}()
}

// Wait waits until the group's context ends, and then stops all parts. It returns the error of the
// first part that failed, joined with the errors of any parts that failed while stopping. A signal
// doesn't count as an error.
func (g *Group) Wait() error {
	<-g.stopping
	return g.Stop(nil)
}

// Stop is like Wait, but stops the parts immediately. Use it when a step between two calls of Go
// fails with err, which may be nil. If the group isn't stopping yet, err becomes the cause. If the
// group is already stopping, the result omits an err that is merely a consequence of that.
func (g *Group) Stop(err error) error {
	earlierCause := g.cause()
	switch {
	case err == nil || earlierCause == nil:
		// There is no error, or no earlier cause from which it could follow.
	case errors.Is(earlierCause, ErrSignal):
		// After a signal, any error is assumed to be a consequence of the shutdown.
		g.logger.V(2).Info("Start interrupted by a signal", "err", err)
		err = nil
	case errors.Is(err, context.Canceled), errors.Is(err, earlierCause):
		err = nil
	}

	g.cancel(err) // This has no effect if the group is already stopping.
	reason := g.cause()
	g.logger.Info("Stopping", "reason", reason.Error())

	// Report the reason too, unless it is an orderly shutdown or err already contains it.
	errs := []error{err}
	if !errors.Is(reason, ErrSignal) && !errors.Is(reason, context.Canceled) && !errors.Is(err, reason) {
		errs = []error{reason, err}
	}

	for _, p := range slices.Backward(g.parts) {
		p.stop(reason)
		p.wait(g.logger)
		if p.err != nil && !errors.Is(reason, p.err) {
			errs = append(errs, p.err)
		}
	}
	g.parts = nil
	return errors.Join(errs...)
}

func (p *part) wait(logger klog.Logger) {
	begin := time.Now()
	for {
		select {
		case <-p.done:
			logger.V(2).Info("Part has stopped", "part", p.name)
			return
		case <-time.After(slowStopLogInterval):
			logger.Info("Waiting for a part to stop", "part", p.name, "waited", time.Since(begin).Round(time.Second))
		}
	}
}
