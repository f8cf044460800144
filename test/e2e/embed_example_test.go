package e2e

import (
	"bytes"
	"go/doc"
	"go/format"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// Vendors copy ExampleRun, so its exit code must tell a failure from a clean stop.
func TestCopyOfExampleRun(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	o := w.Options("--leader-election", "--leader-election-lease-duration=2m",
		"--leader-election-renew-deadline=1m", "--leader-election-retry-period=1s")
	o.Binary = buildExample(t, "Run")

	stopped := sidecar.Start(t, o)
	stopped.Says(t, "Successfully acquired lease", await.Patience)
	stopped.Terminate()
	if code := stopped.Exits(t, await.Patience); code != 0 {
		t.Errorf("exit code %d after SIGTERM, want 0", code)
	}

	deposed := sidecar.Start(t, o)
	deposed.Says(t, "Successfully acquired lease", await.Patience)
	takeLease(t, w, leaseName(w))
	if code := deposed.Exits(t, await.Patience); code != 1 {
		t.Errorf("exit code %d after the loss of the Lease, want 1", code)
	}
	deposed.Says(t, "the leader lease is lost", 0)
}

// buildExample builds an example of package app as the program that its documentation shows, and
// returns the path of the binary. The source lies outside the repository, so like another module it
// can't import internal packages. It has no go.mod, which lets it reuse the compiled packages.
func buildExample(t *testing.T, name string) string {
	t.Helper()
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, "../../pkg/app/example_test.go", nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	examples := doc.Examples(file)
	i := slices.IndexFunc(examples, func(e *doc.Example) bool { return e.Name == name })
	if i < 0 || examples[i].Play == nil {
		t.Fatalf("Example%s is missing, or isn't a whole program", name)
	}

	var source bytes.Buffer
	if err := format.Node(&source, files, examples[i].Play); err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(t.TempDir(), "main.go")
	if err := os.WriteFile(program, source.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	return buildProgram(t, program)
}

// buildProgram builds a program from its files, and returns the path of the binary. A relative path
// begins at the root of the repository.
func buildProgram(t *testing.T, files ...string) string {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "my-driver")
	args := append([]string{"-ldflags=-s -w", "-o", binary}, files...)
	if sidecar.HasRaceDetector() {
		args = append([]string{"-race"}, args...)
	}
	if err := sidecar.Build(args...); err != nil {
		t.Fatal(err)
	}
	return binary
}
