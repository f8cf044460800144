package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"sync"
	"syscall"

	"github.com/csi-sidecars/external-provisioner/pkg/base/text"
)

// ErrSignal is the cause of a context that a signal has ended. It is not a failure.
var ErrSignal = errors.New("stopped by a signal")

// Signals returns a context that ends at the first SIGTERM or SIGINT. Its cause wraps ErrSignal and
// names the signal. A second signal calls abort, which should exit the process. The returned
// function stops the signal handling.
func Signals(parent context.Context, abort func(os.Signal)) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	received := make(chan os.Signal, 2)
	signal.Notify(received, os.Interrupt, syscall.SIGTERM)

	done := make(chan struct{})
	go func() {
		select {
		case s := <-received:
			cancel(fmt.Errorf("%w: %s", ErrSignal, s))
		case <-done:
			return
		}
		select {
		case s := <-received:
			abort(s)
		case <-done:
		}
	}()

	return ctx, sync.OnceFunc(func() {
		signal.Stop(received)
		close(done)
		cancel(context.Canceled)
	})
}

// TerminationLog is the default path of a container's termination message.
const TerminationLog = "/dev/termination-log"

// maxTermination is how many bytes of the termination message the kubelet reads.
const maxTermination = 4096

// WriteTermination writes the termination message, truncated to 4 KiB, to the file at path. It
// doesn't create the file, because the file exists in every container.
func WriteTermination(path, message string) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_TRUNC, 0) //nolint:gosec // Only tests change the path.
	if err == nil {
		_, err = file.WriteString(text.Cut(message, maxTermination))
		err = errors.Join(err, file.Close())
	}
	if err != nil {
		return fmt.Errorf("write the termination message: %w", err)
	}
	return nil
}
