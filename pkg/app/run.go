package app

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/component-base/metrics"
	"k8s.io/component-base/metrics/legacyregistry"
	_ "k8s.io/component-base/metrics/prometheus/workqueue" // the workqueue_* families
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
)

const (
	// flushEvents bounds the time to write pending events after a signal to stop.
	flushEvents = 3 * time.Second
	// flushEventsFailing is the same after a failure, when the process should be restarted soon.
	flushEventsFailing = 500 * time.Millisecond
)

// Run runs the sidecar until ctx ends, and logs to the logger of ctx. It starts traces, the HTTP server, events, the supervision of the
// driver, caches, and then the controllers, with leader election if that is enabled, and stops them in reverse order. It returns nil if ctx has
// ended, else the error. Several sidecars may run in one process, for different drivers.
func Run(ctx context.Context, o *Options) error {
	if _, err := o.Validate(); err != nil {
		return err
	}
	api, err := o.newAPI(ctx)
	if err != nil {
		return err
	}
	group, ctx := process.NewGroup(ctx)
	if api.tracer != nil {
		group.Go(ctx, "traces", api.tracer.Run)
	}
	s := &startup{options: o, group: group, api: api, registry: prometheus.NewRegistry(), metrics: metrics.NewKubeRegistry()}
	if err := s.start(ctx); err != nil {
		return group.Stop(err)
	}
	return group.Wait()
}

// startup brings the components up, one after the other.
type startup struct {
	options *Options
	group   *process.Group
	api     *api
	http    *process.HTTP // nil without --http-endpoint
	// registry and metrics hold the metrics of this run.
	registry *prometheus.Registry
	metrics  metrics.KubeRegistry
	// leader is nil until the election starts, and without leader election.
	leader atomic.Pointer[process.Leader]
}

// start returns when all components run, or with an error.
func (s *startup) start(ctx context.Context) error {
	calls := driver.NewMetrics()
	if err := s.registry.Register(loop.Panics()); err != nil {
		return fmt.Errorf("register metrics: %w", err)
	}
	if err := s.startHTTP(ctx, legacyregistry.DefaultGatherer, calls.Gatherer(), s.registry, s.metrics); err != nil {
		return err
	}
	d, err := driver.Connect(ctx, s.driverConfig(calls)) // waits without limit
	if err != nil {
		return err
	}
	s.addReady("driver", func() error {
		if !d.Ready() {
			return errors.New("the driver is not connected")
		}
		return nil
	})
	r, err := s.assemble(ctx, d)
	if err != nil {
		d.Close()
		return err
	}
	s.addReady("caches", func() error {
		if missing := r.informers.Missing(); len(missing) > 0 {
			return fmt.Errorf("not synced yet: %s", strings.Join(missing, "; "))
		}
		return nil
	})
	s.group.Go(ctx, "events", func(ctx context.Context) error { return writeEvents(ctx, r.events) })
	s.group.Go(ctx, "driver", func(ctx context.Context) error {
		defer d.Close()
		return d.Supervise(ctx)
	})
	for _, task := range r.background {
		s.group.Go(ctx, task.name, func(ctx context.Context) error {
			task.run(ctx)
			return nil
		})
	}
	s.group.Go(ctx, "cache check", r.informers.Supervise)
	if err := r.informers.WaitForSync(ctx); err != nil {
		return err
	}
	return s.startWork(ctx, r)
}

// assemble builds the components for the connected driver. It starts nothing.
func (s *startup) assemble(ctx context.Context, d *driver.Driver) (*components, error) {
	r, err := newComponents(ctx, s.options, s.api, d.Identity())
	if err != nil {
		return nil, err
	}
	r.driver, r.metrics = d, s.metrics
	if r.holder, err = s.options.holder(r.name); err != nil {
		klog.FromContext(ctx).V(2).Info("Leases of an earlier process of this pod can be taken over only after they expire", "reason", err.Error())
	}
	node, err := r.nodeDeployment(ctx)
	if err != nil {
		return nil, err
	}
	if err := r.watchTopology(); err != nil {
		return nil, err
	}
	observer, err := r.capacityController(ctx)
	if err != nil {
		return nil, err
	}
	parts := r.sharedParts(ctx)
	parts.Tracer, parts.Registerer, parts.Gate, parts.WithMigrated = s.api.tracer, s.registry, r.gate, driver.WithMigrated
	if observer != nil {
		parts.Observer = observer
		r.others = append(r.others, observer)
	}
	if err := r.manageVolumes(parts, node); err != nil {
		return nil, err
	}
	return r, errors.Join(r.addDriverAway(), r.addNodeCleanup(), r.addSourceProtection())
}

// startHTTP starts the HTTP server. It runs before the driver is connected, so that probes are answered and a wrong address is reported at once.
func (s *startup) startHTTP(ctx context.Context, metrics ...prometheus.Gatherer) (err error) {
	o := s.options.HTTP
	if o.address() == "" {
		return nil
	}
	s.http, err = process.Listen(ctx, process.HTTPConfig{Address: o.address(), MetricsPath: o.MetricsPath, Pprof: o.Pprof})
	if err != nil {
		return err
	}
	s.http.AddMetrics(metrics...)
	// start replaces these checks.
	s.http.AddReady("driver", func() error { return errors.New("not connected yet") })
	s.http.AddReady("caches", func() error { return errors.New("not synced yet") })
	s.group.Go(ctx, "http", s.http.Run)
	return nil
}

// driverAwayLimit is how long a leader waits for its driver before it exits, so that another replica can lead.
const driverAwayLimit = 30 * time.Second

// driverConfig describes the connection to the driver, and when to give it up.
func (s *startup) driverConfig(calls *driver.Metrics) driver.Config {
	c := s.options.driverConfig()
	c.Metrics = calls
	if s.options.Election.Enabled {
		c.AwayLimit = driverAwayLimit
		c.MayGiveUp = func() bool { // a standby waits without limit
			leader := s.leader.Load()
			return leader != nil && leader.Leading()
		}
		c.MayCall = func() error {
			if leader := s.leader.Load(); leader != nil {
				return leader.Holds()
			}
			return errors.New("the election has not begun")
		}
	}
	if s.api.tracer != nil {
		c.Intercept = s.api.tracer.Intercept
	}
	return c
}

func (s *startup) addReady(name string, check func() error) {
	if s.http != nil {
		s.http.AddReady(name, check)
	}
}

// startWork starts the controllers, with leader election when this process becomes the leader. The caches are synced before, so that
// a new leader starts without delay.
func (s *startup) startWork(ctx context.Context, r *components) error {
	if !s.options.Election.Enabled {
		s.group.Go(ctx, "controllers", func(stop context.Context) error {
			work, release := loop.Drain(stop, s.options.Work.DrainTimeout)
			defer release()
			return r.work(stop, work)
		})
		return nil
	}
	leader, err := process.NewLeader(r.leaderConfig())
	if err != nil {
		return err
	}
	if s.http != nil {
		s.http.SetElection(leader.Healthy)
	}
	s.addReady("lease", leader.Ready)
	s.leader.Store(leader)
	r.leader = leader
	s.group.Go(ctx, "leader election", func(stop context.Context) error { return leader.Run(stop, r.work) })
	return nil
}

// writeEvents writes events until ctx ends, and then the pending ones within a time limit. Events that are lost are logged and no error.
func writeEvents(ctx context.Context, events *cluster.Events) error {
	writing, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	written := make(chan error, 1)
	go func() { written <- events.Run(writing) }()
	<-ctx.Done()
	bound := flushEventsFailing
	if errors.Is(context.Cause(ctx), process.ErrSignal) {
		bound = flushEvents
	}
	flushing, cancel := context.WithTimeout(context.WithoutCancel(ctx), bound)
	defer cancel()
	_ = events.Flush(flushing) // Run returns the same error
	end()
	if err := <-written; err != nil {
		klog.FromContext(ctx).Error(err, "Events are lost")
	}
	return nil
}
