package loop

import (
	"context"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/text"
)

const (
	// maxPanicBytes and maxStackBytes limit the size in bytes of the logged value and stack of a panic.
	maxPanicBytes = 1 << 10
	maxStackBytes = 64 << 10
	// restartAfter is how long Restart waits after a panic.
	restartAfter = time.Second
)

// panics counts the panics of all components of this process.
var panics = prometheus.NewCounterVec(prometheus.CounterOpts{
	Subsystem: "controller",
	Name:      "panics_recovered_total",
	Help:      "Panics that were recovered, by the component in which they occurred. Each one is a bug; the log has its stack.",
}, []string{"component"})

// Panics returns the metric controller_panics_recovered_total.
func Panics() prometheus.Collector { return panics }

// CountPanic counts a panic that other code, such as client-go, has recovered and logged.
func CountPanic(component string) { panics.WithLabelValues(component).Inc() }

// PanicError is a panic that Guard recovered.
type PanicError struct {
	component string
	value     string
}

func (e *PanicError) Error() string { return fmt.Sprintf("panic in %s: %s", e.component, e.value) }

// Guard calls f and returns its error. If f panics, Guard recovers, counts the panic, logs it with
// its stack, and returns it as a *PanicError. f must therefore release its locks with defer.
// component is a label of the metric, and must be a constant. Guard may be called concurrently.
func Guard(ctx context.Context, component string, f func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = recovered(ctx, component, value)
		}
	}()
	return f()
}

// GuardFunc is like Guard, for a function that returns no error.
func GuardFunc(ctx context.Context, component string, f func()) {
	_ = Guard(ctx, component, func() error {
		f()
		return nil
	})
}

// Restart calls f, and calls it again one second after each panic. It returns once f has returned
// normally, or if ctx ends during that pause.
func Restart(ctx context.Context, component string, f func(context.Context)) {
	for {
		err := Guard(ctx, component, func() error {
			f(ctx)
			return nil
		})
		if err == nil {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(restartAfter):
		}
	}
}

// recovered counts and logs a panic. It must be called from the deferred function, so that the
// stack still shows where the panic occurred.
func recovered(ctx context.Context, component string, value any) error {
	CountPanic(component)
	err := &PanicError{component: component, value: text.Cut(fmt.Sprint(value), maxPanicBytes)}
	klog.FromContext(ctx).Error(err, "Panic recovered",
		"component", component, "stack", text.Cut(string(debug.Stack()), maxStackBytes))
	return err
}
