// Package node runs a real Kubernetes node on this machine, with kubelet and containerd as processes, for tests in which pods use
// volumes of csi-provisioner.
// It needs a control plane of test/util/cluster, the programs that `make node-binaries` builds, Linux, and root.
// The node runs in Linux namespaces of its own, so that no process, mount or network interface remains when the program ends.
// The tests that need a node have the build tag "node", which only `make test-node` sets.
package node
