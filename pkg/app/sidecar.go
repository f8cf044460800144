package app

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/component-base/metrics"
	"k8s.io/component-base/metrics/legacyregistry"
	_ "k8s.io/component-base/metrics/prometheus/workqueue" // Registers the workqueue_* metrics.
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/driveraway"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/process/trace"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// Before the sidecar exits, it tries to send its pending Kubernetes events to the API server.
const (
	// flushTimeoutAfterStop limits that attempt when a signal, or the program that embeds the
	// sidecar, has stopped it.
	flushTimeoutAfterStop = 3 * time.Second
	// flushTimeoutAfterFailure applies to any other exit. It is short, for a quick restart.
	flushTimeoutAfterFailure = 500 * time.Millisecond
)

var errNoElection = errors.New("this process has not been elected")

// sidecar holds the parts that are set up before the CSI driver is connected: the API clients, the
// event writer, tracing, metrics and the HTTP server.
type sidecar struct {
	options *options.Options
	group   *process.Group
	clients *cluster.Clients
	events  *events.Writer
	// tracer is nil if tracing is disabled.
	tracer *trace.Tracer
	// http is nil without --http-endpoint.
	http *process.HTTP

	registry     *prometheus.Registry
	kubeRegistry metrics.KubeRegistry
	callMetrics  *driver.Metrics

	// leader is nil until the election starts, and stays nil without leader election. The CSI
	// connection asks the leader before it sends a call. But the connection must exist first, because
	// the Lease is named after the driver. So leader is set later, while other goroutines may read it.
	leader atomic.Pointer[election.Leader]
}

// newSidecar creates the API clients, and starts tracing, HTTP serving and event writing in group.
func newSidecar(ctx context.Context, o *options.Options, group *process.Group) (*sidecar, error) {
	config, err := cluster.RESTConfig(ctx, o.Address())
	if err != nil {
		return nil, err
	}
	tracer, err := o.Tracer(ctx)
	if err != nil {
		klog.FromContext(ctx).Error(err, "Continuing without traces; check the OTEL_* environment variables")
	}
	if tracer != nil {
		config.Wrap(tracer.Transport)
		group.Go(ctx, "traces", tracer.Run)
	}
	clients, err := o.Clients(config)
	if err != nil {
		return nil, err
	}

	s := &sidecar{
		options:      o,
		group:        group,
		clients:      clients,
		events:       events.NewWriter(ctx, clients.Events),
		tracer:       tracer,
		registry:     prometheus.NewRegistry(),
		kubeRegistry: metrics.NewKubeRegistry(),
		callMetrics:  driver.NewMetrics(),
	}
	if err := s.registry.Register(loop.Panics()); err != nil {
		return nil, fmt.Errorf("register metrics: %w", err)
	}

	processMetrics := election.WithMetrics(legacyregistry.DefaultGatherer)
	err = s.startHTTP(ctx, processMetrics, s.callMetrics.Gatherer(), s.registry, s.kubeRegistry)
	if err != nil {
		return nil, err
	}
	group.Go(ctx, "events", func(ctx context.Context) error { return writeEvents(ctx, s.events) })
	return s, nil
}

// startHTTP starts the HTTP server. It runs before the driver is connected, so that probes are
// answered and a wrong address is reported at once.
func (s *sidecar) startHTTP(ctx context.Context, gatherers ...prometheus.Gatherer) (err error) {
	o := s.options.HTTP
	if o.Endpoint() == "" {
		return nil
	}

	s.http, err = process.Listen(ctx, process.HTTPConfig{Address: o.Endpoint(), MetricsPath: o.MetricsPath, Pprof: o.Pprof})
	if err != nil {
		return err
	}
	s.http.AddMetrics(gatherers...)
	// connectDriver and syncCaches replace these checks.
	s.http.AddReady("driver", func() error { return errors.New("not connected yet") })
	s.http.AddReady("caches", func() error { return errors.New("not synced yet") })
	s.group.Go(ctx, "http", s.http.Run)
	return nil
}

// addReady adds or replaces a check of /readyz. It does nothing without an HTTP server.
func (s *sidecar) addReady(name string, check func() error) {
	if s.http != nil {
		s.http.AddReady(name, check)
	}
}

// connectDriver waits indefinitely for the driver, and then keeps the connection up in the background.
func (s *sidecar) connectDriver(ctx context.Context) (*driver.Driver, error) {
	// Export the leader election metric already while waiting for the driver, to show that this process
	// isn't the leader. The metric's label is the Lease's name, which comes from the driver's name, so
	// setLock fills in the label later.
	setLock := func(string) {}
	if s.options.Election.Enabled {
		setLock = election.ExpectElection()
	}

	d, err := driver.Connect(ctx, s.driverConfig())
	if err != nil {
		return nil, err
	}
	setLock(d.Identity().Name)

	s.addReady("driver", func() error { return checkConnected(d) })
	s.group.Go(ctx, "driver", func(ctx context.Context) error {
		defer d.Close()
		return d.Supervise(ctx)
	})
	return d, nil
}

func checkConnected(d *driver.Driver) error {
	if !d.Ready() {
		return errors.New("the driver is not connected")
	}
	return nil
}

// driverAwayLimit returns how long the leader waits for a disconnected driver before it exits. Another
// replica may have a working driver, and should get the Lease no later than if the leader had crashed.
// Without leader election the result is zero, which means no limit.
func (s *sidecar) driverAwayLimit() time.Duration {
	if !s.options.Election.Enabled {
		return 0
	}
	return min(s.options.Election.LeaseDuration, driveraway.MaxLimit)
}

// driverConfig returns the configuration of the CSI connection. With leader election, CreateVolume,
// DeleteVolume and GetCapacity are sent only while this process holds the Lease.
func (s *sidecar) driverConfig() driver.Config {
	c := s.options.DriverConfig()
	c.Metrics = s.callMetrics
	if s.options.Election.Enabled {
		c.AwayLimit = s.driverAwayLimit()
		c.MayGiveUp = func() bool { // A standby waits for its driver indefinitely.
			leader := s.leader.Load()
			return leader != nil && leader.Leading()
		}
		c.MayCall = func() error {
			if leader := s.leader.Load(); leader != nil {
				return leader.Holds()
			}
			return errNoElection
		}
		c.AwaitCall = func(ctx context.Context) error {
			if leader := s.leader.Load(); leader != nil && leader.Leading() {
				return leader.AwaitRenewal(ctx)
			}
			return errNoElection
		}
	}
	if s.tracer != nil {
		c.Intercept = s.tracer.Intercept
	}
	return c
}

// writeEvents writes events until ctx ends, and then flushes the pending ones within a time limit.
// Lost events are logged, but are not returned as an error.
func writeEvents(ctx context.Context, writer *events.Writer) error {
	// The writer must outlive ctx, because it still has to send the pending events.
	writerCtx, stopWriter := context.WithCancel(context.WithoutCancel(ctx))
	defer stopWriter()
	writerResult := make(chan error, 1)
	go func() { writerResult <- writer.Run(writerCtx) }()

	<-ctx.Done()
	timeout := flushTimeoutAfterFailure
	if cause := context.Cause(ctx); errors.Is(cause, process.ErrSignal) || errors.Is(cause, context.Canceled) {
		timeout = flushTimeoutAfterStop
	}
	flushCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	_ = writer.Flush(flushCtx) // writer.Run returns the same error.

	stopWriter()
	if err := <-writerResult; err != nil {
		klog.FromContext(ctx).Error(err, "Some events were not written")
	}
	return nil
}
