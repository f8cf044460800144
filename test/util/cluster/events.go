package cluster

import corev1 "k8s.io/api/core/v1"

// IsIncidental reports whether the event depends only on the timing of kube-controller-manager. That reports
// ProvisioningFailed, as sidecars do, if one of its caches has a new claim before another has the class.
func IsIncidental(event corev1.Event) bool {
	return event.Source.Component == "persistentvolume-controller" && event.Reason == "ProvisioningFailed"
}
