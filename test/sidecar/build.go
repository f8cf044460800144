package sidecar

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/cluster"
)

// BinaryVariable is the environment variable with the path of a binary to test instead of building one.
const BinaryVariable = "CSI_PROVISIONER"

// Version is the version of the built binary.
const Version = "v0.0.0-test"

// built is the directory of the built binary, empty if there is none. It is written by build and read after all tests.
var built string

var build = sync.OnceValues(func() (string, error) {
	if given := os.Getenv(BinaryVariable); given != "" {
		return filepath.Abs(given)
	}
	root, err := cluster.RepoRoot()
	if err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp("", "csi-provisioner-")
	if err != nil {
		return "", err
	}
	built = dir
	binary := filepath.Join(dir, "csi-provisioner")
	args := slices.Concat([]string{"build", "-tags=grpcnotrace"}, buildFlags,
		[]string{"-ldflags=-w -X main.version=" + Version, "-o", binary, "./cmd/csi-provisioner"})
	command := exec.Command("go", args...)
	command.Dir = root
	if out, err := command.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the sidecar: %w\n%s", err, out)
	}
	return binary, nil
})

// Binary returns the path of the program to test. The first call builds it. If the tests run with the race detector, so
// does the program.
func Binary(tb testing.TB) string {
	tb.Helper()
	binary, err := build()
	if err != nil {
		tb.Fatal(err)
	}
	return binary
}

// Main calls run, which runs the tests, and then removes the built binary. Call it in TestMain.
func Main(run func() int) int {
	code := run()
	if built != "" {
		_ = os.RemoveAll(built) // best effort: it is a temporary directory
	}
	return code
}
