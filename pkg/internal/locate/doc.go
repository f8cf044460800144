// Package locate finds the driver of an object and its sidecar for the diagnostic commands: the sidecar's process in
// the same container, or its Leases and its pod in the cluster. It only reads.
package locate
