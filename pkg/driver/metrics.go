package driver

import (
	"context"
	"strconv"
	"sync"
	"time"

	csimetrics "github.com/kubernetes-csi/csi-lib-utils/metrics"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"k8s.io/component-base/metrics"
)

// maxHeld limits how many samples Metrics holds back while the driver's name is unknown. It is
// enough for 15 minutes of Probe calls.
const maxHeld = 1000

// unknownDriver is the value of the label driver_name until the name is known, as in csi-lib-utils.
const unknownDriver = "unknown-driver"

// Metrics exports two Prometheus metrics about the CSI driver:
//   - csi_sidecar_operations_seconds is a histogram of the duration of CSI calls.
//   - driver_connected is 1 while the driver is connected and ready.
//
// Both have the driver's name as a label. The sidecar learns that name only after its first calls,
// so Metrics holds back the samples of those calls until then.
//
// A Metrics serves one call of Connect, and is safe for concurrent use. A nil one records nothing.
type Metrics struct {
	registry  metrics.KubeRegistry
	connected *prometheus.GaugeVec

	mu         sync.Mutex // guards the fields below
	driverName string
	// ordinaryCalls records all calls except those for volumes that were migrated from an in-tree
	// plugin. It is nil until the driver's name is known.
	ordinaryCalls csimetrics.CSIMetricsManager
	// migratedCalls records the calls for migrated volumes. It is set together with ordinaryCalls.
	migratedCalls csimetrics.CSIMetricsManager
	// held has the samples that wait for the driver's name.
	held []sample
}

type sample struct {
	method   string
	err      error
	duration time.Duration
}

// NewMetrics returns a Metrics with its own registry.
func NewMetrics() *Metrics {
	m := &Metrics{
		registry:   metrics.NewKubeRegistry(),
		driverName: unknownDriver,
		connected: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "driver_connected",
			Help: "1 while the CSI driver is connected and ready, else 0.",
		}, []string{"driver_name"}),
	}
	m.registry.Registerer().MustRegister(m.connected)
	m.setConnected(false)
	return m
}

func (m *Metrics) setConnected(connected bool) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()

	value := 0.0
	if connected {
		value = 1
	}
	m.connected.Reset() // This drops the series of unknownDriver once the name is known.
	m.connected.WithLabelValues(m.driverName).Set(value)
}

// Gatherer returns the registry. It may be used before Connect.
func (m *Metrics) Gatherer() prometheus.Gatherer { return m.registry }

// migratedKey is the context key of WithMigrated.
type migratedKey struct{}

// WithMigrated returns a context that sets the label "migrated" in the metric of a call. The
// default is false. Drivers without migrated volumes do not have the label.
func WithMigrated(ctx context.Context, migrated bool) context.Context {
	return context.WithValue(ctx, migratedKey{}, migrated)
}

// setDriver creates the histogram once the driver's name is known. If the driver replaces an in-tree
// plugin, the histogram also gets the label "migrated". Only the first call has an effect.
func (m *Metrics) setDriver(name string, replacesInTree bool) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ordinaryCalls != nil {
		return
	}

	held := m.held
	m.held = nil
	m.driverName = name
	options := []csimetrics.MetricsManagerOption{
		csimetrics.WithProcessStartTime(false), csimetrics.WithCustomRegistry(m.registry),
	}

	if !replacesInTree {
		m.ordinaryCalls = csimetrics.NewCSIMetricsManagerWithOptions(name, options...)
		m.migratedCalls = m.ordinaryCalls
		for _, s := range held {
			m.ordinaryCalls.RecordMetrics(s.method, s.err, s.duration)
		}
		return
	}

	// The held samples are dropped here. external-provisioner doesn't export them either, because it
	// starts a new histogram when it adds the label.
	manager := csimetrics.NewCSIMetricsManagerWithOptions(name, append(options, csimetrics.WithMigration())...)
	m.ordinaryCalls = withMigratedLabel(manager, false)
	m.migratedCalls = withMigratedLabel(manager, true)
}

func withMigratedLabel(manager csimetrics.CSIMetricsManager, value bool) csimetrics.CSIMetricsManager {
	labelled, err := manager.WithLabelValues(map[string]string{csimetrics.LabelMigrated: strconv.FormatBool(value)})
	if err != nil {
		return manager // This can't happen, because WithMigration has declared the label.
	}
	return labelled
}

// intercept is the gRPC interceptor that measures each CSI call.
func (m *Metrics) intercept(
	ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoker grpc.UnaryInvoker,
	opts ...grpc.CallOption,
) error {
	begin := time.Now()
	err := invoker(ctx, method, req, reply, cc, opts...)
	if e := exchangeOf(ctx); e != nil && e.refused.Load() {
		return err // Config.MayCall refused the call, so the driver never saw it.
	}

	isMigratedVolume, _ := ctx.Value(migratedKey{}).(bool)
	m.observe(sample{method, err, time.Since(begin)}, isMigratedVolume)
	return err
}

// observe records a sample, or holds it back if the driver's name is still unknown.
func (m *Metrics) observe(s sample, isMigratedVolume bool) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()

	switch {
	case m.ordinaryCalls == nil && len(m.held) < maxHeld:
		m.held = append(m.held, s)
	case m.ordinaryCalls == nil: // The sample is dropped, because too many are held already.
	case isMigratedVolume:
		m.migratedCalls.RecordMetrics(s.method, s.err, s.duration)
	default:
		m.ordinaryCalls.RecordMetrics(s.method, s.err, s.duration)
	}
}
