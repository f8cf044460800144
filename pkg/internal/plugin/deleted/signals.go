package deleted

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/host"
)

// ignoreClosedPipe lets the command finish its work even if nobody reads its output anymore.
func ignoreClosedPipe() { signal.Ignore(syscall.SIGPIPE) }

// untilInterrupted returns a context that the first SIGINT or SIGTERM ends, so that the command can still say how to go
// on. The second signal ends the process.
func untilInterrupted(ctx context.Context) (context.Context, context.CancelFunc) {
	if host.Simulated(ctx) != nil {
		return context.WithCancel(ctx)
	}
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	return ctx, stop
}

// holdSignals postpones the signals that would end the process until release is called.
func holdSignals(ctx context.Context) (release func()) {
	if host.Simulated(ctx) != nil {
		return func() {}
	}
	held := make(chan os.Signal, 1)
	signal.Notify(held, os.Interrupt, syscall.SIGHUP, syscall.SIGTERM)
	return func() {
		signal.Stop(held)
		if self, err := os.FindProcess(os.Getpid()); err == nil && len(held) > 0 {
			_ = self.Signal(<-held) // Windows can't send it, and there the command runs to its end.
		}
	}
}
