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

// maxHeld limits the samples of CSI calls that are held back until the driver's name, a label of the
// metrics, is known. It is enough for 15 minutes of Probe calls.
const maxHeld = 1000

// unknownDriver is the value of the label driver_name until the name is known, as in csi-lib-utils.
const unknownDriver = "unknown-driver"

// Metrics has the histogram csi_sidecar_operations_seconds of CSI calls, and the gauge
// driver_connected, which is 1 while Driver.Gate doesn't block. For a driver with migrated in-tree
// volumes, the histogram has one more label, so samples from before its name is known are dropped.
// A Metrics serves one call of Connect, and is safe for concurrent use. A nil Metrics records nothing.
type Metrics struct {
	registry  metrics.KubeRegistry
	connected *prometheus.GaugeVec

	mu         sync.Mutex // guards the fields below
	driverName string
	// plain records the calls for ordinary volumes. It is nil until the driver's name is known.
	plain csimetrics.CSIMetricsManager
	// migrated records the calls for migrated volumes. It is set together with plain.
	migrated csimetrics.CSIMetricsManager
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

// setDriver sets the label driver_name of all samples, and adds the label "migrated" if migrated is
// true. Only the first call has an effect.
func (m *Metrics) setDriver(name string, migrated bool) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.plain != nil {
		return
	}

	held := m.held
	m.held = nil
	m.driverName = name
	options := []csimetrics.MetricsManagerOption{
		csimetrics.WithProcessStartTime(false), csimetrics.WithCustomRegistry(m.registry),
	}
	if !migrated {
		m.plain = csimetrics.NewCSIMetricsManagerWithOptions(name, options...)
		m.migrated = m.plain
		for _, s := range held {
			m.plain.RecordMetrics(s.method, s.err, s.duration)
		}
		return
	}

	manager := csimetrics.NewCSIMetricsManagerWithOptions(name, append(options, csimetrics.WithMigration())...)
	m.plain = withMigratedLabel(manager, false)
	m.migrated = withMigratedLabel(manager, true)
}

func withMigratedLabel(manager csimetrics.CSIMetricsManager, migrated bool) csimetrics.CSIMetricsManager {
	labelled, err := manager.WithLabelValues(map[string]string{csimetrics.LabelMigrated: strconv.FormatBool(migrated)})
	if err != nil {
		return manager // This can't happen, because WithMigration has declared the label.
	}
	return labelled
}

// intercept records the call, unless Config.MayCall refused it.
func (m *Metrics) intercept(
	ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoker grpc.UnaryInvoker,
	opts ...grpc.CallOption,
) error {
	begin := time.Now()
	err := invoker(ctx, method, req, reply, cc, opts...)
	if e := exchangeOf(ctx); e != nil && e.refused.Load() {
		return err
	}
	migrated, _ := ctx.Value(migratedKey{}).(bool)
	m.observe(sample{method, err, time.Since(begin)}, migrated)
	return err
}

func (m *Metrics) observe(s sample, migrated bool) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.plain == nil && len(m.held) < maxHeld:
		m.held = append(m.held, s)
	case m.plain == nil: // The sample is dropped, because too many are held already.
	case migrated:
		m.migrated.RecordMetrics(s.method, s.err, s.duration)
	default:
		m.plain.RecordMetrics(s.method, s.err, s.duration)
	}
}
