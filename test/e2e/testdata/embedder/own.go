package main

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"
	clientmetrics "k8s.io/client-go/tools/metrics"
	"k8s.io/component-base/metrics/legacyregistry"
	_ "k8s.io/component-base/metrics/prometheus/clientgo/leaderelection"
)

// This driver defines two of the standard metrics itself. That works only if package app has taken
// neither their names nor client-go's hook for counting requests.
func init() {
	requests := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "rest_client_requests_total"}, []string{"code", "method"})
	build := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "kubernetes_build_info"}, []string{"git_version"})
	build.WithLabelValues("v1.2.3").Set(1)
	legacyregistry.Registerer().MustRegister(requests, build)
	clientmetrics.Register(clientmetrics.RegisterOpts{RequestResult: requestCounter{requests}})
}

type requestCounter struct{ *prometheus.CounterVec }

func (c requestCounter) Increment(_ context.Context, code, method, _ string) {
	c.WithLabelValues(code, method).Inc()
}
