package cluster

import (
	"os"
	"testing"
)

// integrationVariable enables the tests that need a control plane or a built program. hack/go.sh
// sets it, and so it is set for every make target.
const integrationVariable = "TEST_INTEGRATION"

// Integration skips a test that needs a control plane or a built program, unless such tests are
// enabled. It doesn't look for the programs, so that a missing one fails an enabled test.
func Integration(tb testing.TB) {
	tb.Helper()
	if os.Getenv(integrationVariable) != "1" {
		tb.Skip("needs a control plane or a built program: run `make test test-long`")
	}
}
