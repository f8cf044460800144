package main

// These are the metrics that csi-lib-utils registers since 0.26.
import (
	_ "k8s.io/component-base/metrics/prometheus/clientgo"
	_ "k8s.io/component-base/metrics/prometheus/version"
)
