package cluster

import "testing"

// Long leaves a test to `make test-long`. why names the timer that it waits for, or the load that it makes.
func Long(tb testing.TB, why string) {
	tb.Helper()
	if testing.Short() {
		tb.Log(why)
		tb.Skip("too slow for -short: run `make test-long`")
	}
}
