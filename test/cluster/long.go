package cluster

import "testing"

// Long leaves a test to `make test-long`. timer names what it must wait for, however fast the machine is.
func Long(tb testing.TB, timer string) {
	tb.Helper()
	if testing.Short() {
		tb.Skipf("it waits for %s: run `make test-long`", timer)
	}
}
