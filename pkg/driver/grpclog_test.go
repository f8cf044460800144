package driver

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"google.golang.org/grpc/grpclog"
)

// A program that imports this package keeps the log of gRPC. That is global, so the test starts a process of its own.
func TestGRPCLogIsLeftAlone(t *testing.T) {
	t.Parallel()
	const line = "a line of the host program"
	if os.Getenv("DRIVER_TEST_CHILD") != "" {
		grpclog.Error(line)
		return
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestGRPCLogIsLeftAlone$")
	cmd.Env = append(os.Environ(), "DRIVER_TEST_CHILD=1", "GRPC_GO_LOG_SEVERITY_LEVEL=error")
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), line) {
		t.Errorf("%v, output %q, want %q", err, out, line)
	}
}
