// Package sidecar runs the built csi-provisioner as a separate process for end-to-end tests. Tests pass arguments,
// environment variables and a kubeconfig. They can wait for readiness, read the log and the exit code, and send
// signals.
//
// The binary is built once per test process.
package sidecar
