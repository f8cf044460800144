// Package locate finds the driver of an object and its sidecar for the diagnostic commands: the sidecar's process in
// the same container, or its Leases, workload and pods in the cluster, and whether they work. It only reads.
package locate
