package operations

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
)

// Register registers the metrics that show whether CreateVolume operations are recorded in Leases.
func (s *Store) Register(registerer prometheus.Registerer) error {
	gauge := func(name, help string, value func() int) error {
		opts := prometheus.GaugeOpts{Subsystem: "controller", Name: name, Help: help}
		return registerer.Register(prometheus.NewGaugeFunc(opts, func() float64 {
			s.mu.Lock()
			defer s.mu.Unlock()
			return float64(value())
		}))
	}

	return errors.Join(
		registerer.Register(s.unprotected),
		gauge("operation_leases_enabled", "1 if operations are recorded in Leases, 0 if that is disabled or fails.",
			func() int {
				if s.cfg.ReadOnly || s.recordingError() != nil {
					return 0
				}
				return 1
			}),
		gauge("operations_in_flight", "CreateVolume operations with a Lease.",
			func() int { return count(s.entries, (*entry).isInLease) }),
		gauge("operations_waiting", "CreateVolume operations waiting for a Lease.",
			func() int { return count(s.entries, func(e *entry) bool { return e.state == Waiting }) }),
		gauge("operations_reported", "Leases with an operation that no process holds and that cannot be replayed.",
			func() int {
				return count(s.slots, func(slot *slot) bool {
					return slot.foreign != nil && slot.foreign.state == leaseUnreadable
				})
			}),
	)
}

func count[K comparable, V any](all map[K]V, match func(V) bool) (n int) {
	for _, value := range all {
		if match(value) {
			n++
		}
	}
	return n
}

// newUnprotected returns the counter of unprotected operations. Those call the driver without a
// Lease, so a crash could leak their volumes.
func newUnprotected() *prometheus.CounterVec {
	unprotected := prometheus.NewCounterVec(prometheus.CounterOpts{
		Subsystem: "controller",
		Name:      "operations_unprotected_total",
		Help:      "CreateVolume operations without a Lease, by reason.",
	}, []string{"reason"})
	for _, reason := range []string{"denied", "too_large", "limit", "unavailable"} {
		unprotected.WithLabelValues(reason) // This exports the series with the value 0.
	}
	return unprotected
}

// unprotectedReason returns the label "reason" for an error that prevented a record.
func unprotectedReason(cause error) string {
	switch {
	case errors.Is(cause, errTooLarge), apierrors.IsRequestEntityTooLargeError(cause):
		return "too_large"
	case errors.Is(cause, errLimit):
		return "limit"
	case apierr.Refused(cause):
		return "denied"
	}
	return "unavailable"
}
