package cluster

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The test runs itself in a child process that has no programs for a control plane.
func TestMissingProgramsFailOnlyEnabledTests(t *testing.T) {
	const childVariable = "CLUSTER_TEST_WITHOUT_PROGRAMS"
	t.Parallel()
	if os.Getenv(childVariable) != "" {
		t.Run("shared", func(t *testing.T) { Shared(t) })
		t.Run("own", func(t *testing.T) { StartForTest(t, Options{}) })
		return
	}

	goTool, err := filepath.Abs("testdata/go")
	if err != nil {
		t.Fatal(err)
	}
	const wrapper = "../../../hack/go.sh"
	if _, err := os.Stat(wrapper); err != nil { // This also tells Go's test cache about the script.
		t.Fatal(err)
	}

	test := t.Name()
	for name, tc := range map[string]struct{ program, verdict, advice string }{
		"plain go": {goTool, "--- SKIP: ", "run `make test"},
		"go.sh":    {wrapper, "--- FAIL: ", "run `make cluster-binaries`"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			child := exec.CommandContext(t.Context(), tc.program, "test", os.Args[0], "-test.v", "-test.run=^"+test+"$")
			child.Env = append(os.Environ(),
				childVariable+"=1",
				integrationVariable+"=",
				BinDirVariable+"="+t.TempDir(),
				"GO="+goTool,
				"CI=true",
			)

			out, err := child.CombinedOutput()
			for _, want := range []string{tc.verdict + test + "/shared", tc.verdict + test + "/own", tc.advice} {
				if !strings.Contains(string(out), want) {
					t.Errorf("want %q, got error %v and:\n%s", want, err, out)
				}
			}
		})
	}
}
