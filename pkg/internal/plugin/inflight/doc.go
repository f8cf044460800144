// Package inflight is the command operations: it lists the operations that Leases record, and asks a sidecar to forget
// one.
package inflight
