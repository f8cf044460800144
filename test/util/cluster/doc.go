// Package cluster starts a Kubernetes control plane on loopback ports for tests, the demo and benchmarks: etcd,
// kube-apiserver, kube-controller-manager and optionally kube-scheduler.
//
// It needs the binaries that `make cluster-binaries` provides, but no container engine. It runs no kubelet. On Linux, the
// kernel kills all processes of the control plane when the process that started them ends.
//
// # Files
//
// Starting a control plane passes these files in order:
//
//  1. shared.go gives a test the shared control plane, or one of its own.
//  2. cluster.go starts and stops the components, whose arguments are in components.go.
//  3. binaries.go finds the programs, and pki.go and kubeconfig.go write their credentials.
//  4. process.go runs each program, with the attributes of process_linux.go or process_other.go.
//  5. crds.go installs the CRDs of data sources, and grants.go creates ReferenceGrants.
//
// The other files are tools for tests:
//
//   - Choosing tests: integration.go, long.go and features.go skip those that don't apply.
//   - Objects: create.go and modify.go write one, store.go writes thousands straight to etcd, and
//     vacate.go removes what a test has left.
//   - Faults: relay.go delays or refuses connections, and restore.go restores a backup of etcd.
//   - Observing: events.go recognizes incidental events, and path.go parses the path of a request.
package cluster
