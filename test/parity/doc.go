// Package parity plays scenarios with the built binary, and compares each outcome with the one that was recorded from
// external-provisioner, "the original". It can play the original too, so it knows a sidecar only by what the driver and
// the API server see of it. README.md says how to write a scenario.
package parity
