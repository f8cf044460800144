// Package cluster starts a Kubernetes control plane on loopback ports for tests, the demo and benchmarks: etcd,
// kube-apiserver, kube-controller-manager and optionally kube-scheduler.
//
// It needs the binaries that `make cluster-binaries` provides, but no container engine. It runs no kubelet. On Linux, the
// kernel kills all processes of the control plane when the process that started them ends.
package cluster
