// Package plugin tests the built kubectl plugin against a fake API server. It needs no control plane,
// so that a workflow can run it on Windows and macOS too.
//
// The package must compile for those systems, so it can't import test/util/cluster or anything that
// depends on it. As in test/e2e, CSI_PROVISIONER names a binary to test instead of building one.
package plugin
