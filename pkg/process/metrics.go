package process

import (
	"sync"

	"k8s.io/component-base/metrics"
	"k8s.io/component-base/metrics/legacyregistry"
)

// The metrics have the names and the meaning of those of client-go.
var (
	masterStatus = metrics.NewGaugeVec(&metrics.GaugeOpts{
		Name: "leader_election_master_status", StabilityLevel: metrics.ALPHA,
		Help: "1 if this process holds the lease with that name, 0 if it stands by.",
	}, []string{"name"})
	slowRenewals = metrics.NewCounterVec(&metrics.CounterOpts{
		Name: "leader_election_slowpath_total", StabilityLevel: metrics.ALPHA,
		Help: "Renewals of the lease with that name that needed more than one request.",
	}, []string{"name"})
)

var registerMetrics = sync.OnceFunc(func() { legacyregistry.MustRegister(masterStatus, slowRenewals) })
