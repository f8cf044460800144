package sidecar

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// BinaryVariable is the environment variable with the path of a binary to test instead of building one. A
// relative path starts at the root of the repository.
const BinaryVariable = "CSI_PROVISIONER"

// builtVersion is the version of the built binary.
const builtVersion = "v0.0.0-test"

// built is the directory of the built binary, empty if there is none. It is written by build and read after all tests.
var built string

var build = sync.OnceValues(func() (string, error) {
	root, err := cluster.RepoRoot()
	if err != nil {
		return "", err
	}
	if given := os.Getenv(BinaryVariable); given != "" {
		if !filepath.IsAbs(given) {
			given = filepath.Join(root, given)
		}
		return given, nil
	}
	dir, err := os.MkdirTemp("", "csi-provisioner-")
	if err != nil {
		return "", err
	}
	built = dir
	binary := filepath.Join(dir, "csi-provisioner")
	return binary, Build(slices.Concat(buildFlags,
		[]string{"-ldflags=-s -w -X main.version=" + builtVersion, "-o", binary, "./cmd/csi-provisioner"})...)
})

// Build runs go build in the root of the repository, with the flags of `make build`.
func Build(args ...string) error {
	root, err := cluster.RepoRoot()
	if err != nil {
		return err
	}
	if err := dependOnSources(root); err != nil {
		return err
	}
	command := exec.Command(filepath.Join(root, "hack", "go.sh"), append([]string{"build"}, args...)...)
	command.Dir = root
	if out, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", command, err, out)
	}
	return nil
}

// dependOnSources makes Go's test cache notice a change of what the sidecar is built from. The cache records the files
// and directories that a test looks at, but not those that a child process reads.
func dependOnSources(root string) error {
	for _, name := range []string{"go.mod", "go.sum", "hack/build-flags.sh", "hack/go.sh", "cmd", "pkg", "deploy"} {
		err := filepath.WalkDir(filepath.Join(root, name), func(_ string, _ fs.DirEntry, err error) error { return err })
		if err != nil {
			return err
		}
	}
	return nil
}

// Version returns the version of the program to test.
func Version(tb testing.TB) string {
	tb.Helper()
	if os.Getenv(BinaryVariable) == "" {
		return builtVersion
	}
	out, err := exec.CommandContext(tb.Context(), Binary(tb), "--version").Output()
	words := strings.Fields(string(out))
	if err != nil || len(words) != 2 {
		tb.Fatalf("the version of %s: want the program and a version, got %q, %v", BinaryVariable, out, err)
	}
	return words[1]
}

// Binary returns the path of the program to test. The first call builds it. If the tests run with the race detector, so
// does the program.
func Binary(tb testing.TB) string {
	tb.Helper()
	cluster.Integration(tb)
	binary, err := build()
	if err != nil {
		tb.Fatal(err)
	}
	return binary
}

// HasRaceDetector reports whether Binary builds the program with the race detector.
func HasRaceDetector() bool { return slices.Contains(buildFlags, "-race") }

// Main calls run, which runs the tests, and then removes the built binary. Call it in TestMain.
func Main(run func() int) int {
	code := run()
	if built != "" {
		_ = os.RemoveAll(built) // best effort: it is a temporary directory
	}
	return code
}
