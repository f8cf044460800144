package driver

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"syscall"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/klog/v2"
)

var (
	// errNotReady means that the CSI driver is connected, but its Probe doesn't report it as ready.
	errNotReady = errors.New("the CSI driver is not ready")
	// errRestarted means that the connection was lost before the driver was identified.
	errRestarted = errors.New("the CSI driver closed the connection before it was identified")
)

const (
	// reportInterval is the minimum time between two log lines about the same wait.
	reportInterval = 10 * time.Second
	// firstRedialDelay and maxRedialDelay bound the backoff between attempts to connect.
	firstRedialDelay = 50 * time.Millisecond
	maxRedialDelay   = time.Second
)

// waitReporter logs why the sidecar is still waiting for the CSI driver, and keeps the latest reason.
type waitReporter struct {
	address  string
	began    time.Time
	logLimit rate.Sometimes

	mu         sync.Mutex // guards lastReason
	lastReason error
}

func newWaitReporter(address string) *waitReporter {
	return &waitReporter{address: address, began: time.Now(), logLimit: rate.Sometimes{Interval: reportInterval}}
}

// report stores the reason of a failed attempt, and logs it at a limited rate.
func (w *waitReporter) report(ctx context.Context, reason error) {
	w.mu.Lock()
	w.lastReason = reason
	w.mu.Unlock()
	w.logLimit.Do(func() {
		klog.FromContext(ctx).Info("Waiting for the CSI driver",
			"address", w.address, "waited", w.waited(), "reason", reason.Error(), "hint", adviceFor(reason))
	})
}

func (w *waitReporter) waited() time.Duration {
	return time.Since(w.began).Round(time.Millisecond)
}

// abortedError returns the error for a wait that was given up because ctx has ended.
func (w *waitReporter) abortedError(ctx context.Context) error {
	err := fmt.Errorf("wait of %s for the CSI driver at %q: %w", w.waited(), w.address, context.Cause(ctx))
	if reason := w.latestReason(); reason != nil {
		return fmt.Errorf("%w; last seen: %w", err, reason)
	}
	return err
}

// latestReason returns why the last attempt failed, with a hint, or nil if none has failed yet. It
// is safe for concurrent use.
func (w *waitReporter) latestReason() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.lastReason == nil {
		return nil
	}
	return fmt.Errorf("%w (%s)", w.lastReason, adviceFor(w.lastReason))
}

// adviceFor returns what an operator should check.
func adviceFor(reason error) string {
	switch {
	case errors.Is(reason, fs.ErrNotExist):
		return "the driver container must create this socket, in a volume that both containers mount"
	case errors.Is(reason, syscall.ECONNREFUSED):
		return "no process listens on the socket: the driver container must recreate it and listen"
	case errors.Is(reason, fs.ErrPermission):
		return "the driver container must create this socket with permissions for the user of this container"
	case errors.Is(reason, errNoGRPC):
		return "the driver container must serve CSI over gRPC on this socket"
	case errors.Is(reason, errNotReady), isTemporary(reason):
		return "the driver container is running but not ready; see its log"
	default:
		return "the driver container must create this socket and listen on it; see its log"
	}
}

// isTemporary reports whether the gRPC code of err means that the same call may succeed later.
func isTemporary(err error) bool {
	switch status.Code(err) { //nolint:exhaustive // All other codes are permanent.
	case codes.Unavailable, codes.Aborted, codes.ResourceExhausted, codes.DeadlineExceeded:
		return true
	default:
		return false
	}
}
