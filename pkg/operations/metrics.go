package operations

import "github.com/prometheus/client_golang/prometheus"

// gauges returns the metrics that read the state of the Store.
func gauges(s *Store) []prometheus.Collector {
	gauge := func(name, help string, value func() int) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Subsystem: "controller", Name: name, Help: help}, func() float64 {
			s.mu.Lock()
			defer s.mu.Unlock()
			return float64(value())
		})
	}
	return []prometheus.Collector{
		gauge("operation_leases_enabled", "1 if operations in flight are recorded in Leases, 0 if that is disabled or a right is missing.", func() int {
			if s.denied != nil || s.cfg.ReadOnly {
				return 0
			}
			return 1
		}),
		gauge("operations_in_flight", "CreateVolume operations with a Lease.", func() int { return s.tracker.inSlots }),
		gauge("operations_waiting", "CreateVolume operations waiting for a Lease.", func() int { return len(s.tracker.queue) }),
		gauge("operations_reported", "Leases with an operation that no process holds and that cannot be replayed.", func() int { return len(s.discovery.unreadable) }),
	}
}

// Register registers the metrics.
func (s *Store) Register(to prometheus.Registerer) error {
	for _, collector := range append(gauges(s), s.tracker.unprotected) {
		if err := to.Register(collector); err != nil {
			return err
		}
	}
	return nil
}
