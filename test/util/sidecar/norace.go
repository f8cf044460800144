//go:build !race

package sidecar

// buildFlags are additional flags for go build.
var buildFlags []string
