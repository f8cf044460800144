package app

import (
	"context"
	"errors"
	"sync"

	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/caches"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// Run validates the options, logs their warnings, and runs the sidecar until ctx ends. Then it stops
// its parts in the reverse order of their start. It logs to the logger of ctx. Several sidecars may
// run in one process, for different drivers.
//
// Run returns nil if ctx was canceled, unless it was canceled with a custom cause. After an error,
// such as a lost Lease, exit with a nonzero status.
func Run(ctx context.Context, o *Options) error {
	warnings, err := o.Validate()
	logWarnings(klog.FromContext(ctx), warnings)
	if err != nil {
		return err
	}
	// Don't reduce GOMAXPROCS, because it belongs to the program that embeds the sidecar.
	return runSidecar(ctx, o.internal(), false)
}

func logWarnings(logger klog.Logger, warnings []string) {
	for _, warning := range warnings {
		logger.Info("Warning about the configuration", "warning", warning)
	}
}

// runAsProgram replaces Run for Main, which has already validated the options and tuned the runtime.
func runAsProgram(ctx context.Context, o *options.Options) error {
	userChoseProcs := o.Environment.GOMAXPROCS != "" || o.Connection.SetMaxProcs
	return runSidecar(ctx, o, !userChoseProcs)
}

// runSidecar runs the sidecar until it stops. With reduceProcs, it lowers GOMAXPROCS after startup.
func runSidecar(ctx context.Context, o *options.Options, reduceProcs bool) error {
	group, ctx := process.NewGroup(ctx)
	if err := wire(ctx, o, group); err != nil {
		return group.Stop(err)
	}
	group.Go(ctx, "runtime", func(ctx context.Context) error {
		settleRuntime(ctx, reduceProcs)
		return nil
	})
	return group.Wait()
}

// wire connects the parts of the sidecar and starts them in group.
func wire(ctx context.Context, o *options.Options, group *process.Group) error {
	s, err := newSidecar(ctx, o, group) // API clients, HTTP server, events, traces
	if err != nil {
		return err
	}
	csiDriver, err := s.connectDriver(ctx)
	if err != nil {
		return err
	}
	informers, err := caches.ForSidecar(ctx, o, s.clients, csiDriver.Identity())
	if err != nil {
		return err
	}

	b := newBuilder(ctx, s, csiDriver, informers)
	capacity, err := b.capacity(ctx, informers.Topology)
	if err != nil {
		return err
	}
	provision, deletion, err := b.volumeControllers(ctx, capacity)
	if err != nil {
		return err
	}
	cloneProtection, err := b.cloneProtection(provision)
	if err != nil {
		return err
	}
	auxiliary, err := b.auxiliaryControllers(provision) // snapshot finalizers, node cleanup, warning events
	if err != nil {
		return err
	}

	leader, err := b.prepareElection(ctx)
	if err != nil {
		return err
	}
	// The caches sync before the election, so that a standby can take over without delay.
	if err := b.syncCaches(ctx); err != nil {
		return err
	}
	b.runAsLeader(ctx, leader, controllers{provision, deletion, capacity, cloneProtection, auxiliary})
	return nil
}

// controller is implemented by all controllers. Run takes two contexts for a graceful shutdown. When
// stop ends, Run starts no new work. When work ends, Run also cancels the work that is still running.
type controller interface {
	Run(stop, work context.Context) error
}

// disabled replaces a controller that is turned off, or that the driver doesn't need.
type disabled struct{}

// Run implements controller.
func (disabled) Run(_, _ context.Context) error { return nil }

// controllers combines several controllers into one.
type controllers []controller

// Run runs the controllers concurrently and returns when all have ended. If one fails or panics, Run
// stops the others, so that they can all be restarted together.
func (all controllers) Run(stop, work context.Context) error {
	stop, stopAll := context.WithCancelCause(stop)
	defer stopAll(context.Canceled)
	errs := make([]error, len(all))
	var running sync.WaitGroup
	for i, c := range all {
		running.Go(func() {
			// Guard turns a panic into an error.
			if errs[i] = loop.Guard(work, "controllers", func() error { return c.Run(stop, work) }); errs[i] != nil {
				stopAll(errs[i])
			}
		})
	}
	running.Wait()
	return errors.Join(errs...)
}
