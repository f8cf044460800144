package deleted

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/csi-sidecars/external-provisioner/pkg/process"
)

// This file keeps signals from ending undelete between two writes that belong together. In a
// simulated process, as in some tests, untilInterrupted and holdSignals leave signals alone.

// ignoreClosedPipe lets the command finish its work even if nobody reads its output anymore.
func ignoreClosedPipe() { signal.Ignore(syscall.SIGPIPE) }

// untilInterrupted returns a context that the first SIGINT or SIGTERM cancels, so that the command
// can still say how to go on. The second signal ends the process.
func untilInterrupted(ctx context.Context) (context.Context, context.CancelFunc) {
	if process.Simulated(ctx) != nil {
		return context.WithCancel(ctx)
	}

	ctx, stopCatching := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stopCatching)
	return ctx, stopCatching
}

// holdSignals postpones the signals that would end the process. release sends the first of them
// again, if one has arrived.
func holdSignals(ctx context.Context) (release func()) {
	if process.Simulated(ctx) != nil {
		return func() {}
	}

	held := make(chan os.Signal, 1)
	signal.Notify(held, os.Interrupt, syscall.SIGHUP, syscall.SIGTERM)
	return func() {
		signal.Stop(held)
		if self, err := os.FindProcess(os.Getpid()); err == nil && len(held) > 0 {
			// Windows can't send the signal, so there the command runs to its end.
			_ = self.Signal(<-held)
		}
	}
}
