// Package options has the flags and the environment of a sidecar, checks them, and derives the configuration of its
// parts. The sidecar and the diagnostic commands share it, so that both read arguments in the same way.
package options
