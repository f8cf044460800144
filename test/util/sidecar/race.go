//go:build race

package sidecar

// buildFlags are additional flags for go build: the race detector, because the tests use it too.
var buildFlags = []string{"-race"}
