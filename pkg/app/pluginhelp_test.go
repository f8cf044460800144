package app

import (
	"regexp"
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/util/golden"
)

// pluginOutput returns what the program prints if kubectl runs it with these arguments.
func pluginOutput(t *testing.T, args string) string {
	t.Helper()
	var output strings.Builder
	p := program{
		args:   strings.Fields("/usr/bin/kubectl-csi_provisioner " + args),
		stdout: &output,
		stderr: &output,
		getenv: func(string) string { return "" },
	}
	if code := p.main(); code != exitOK {
		t.Fatalf("%q: exit code %d:\n%s", args, code, &output)
	}
	return output.String()
}

func TestPluginHelpIsAsRecorded(t *testing.T) {
	t.Parallel()
	for _, args := range []string{"--help", "-h", "help", ""} {
		golden.Compare(t, "testdata/plugin-help.golden", pluginOutput(t, args))
	}
}

func TestPluginHelpLeadsToTheFlagsOfTheSidecar(t *testing.T) {
	t.Parallel()
	help := pluginOutput(t, "explain --help")
	advice := regexp.MustCompile(`flags of the sidecar, run: kubectl csi-provisioner (.*)`).FindStringSubmatch(help)
	if advice == nil {
		t.Fatalf("the help doesn't say where the flags are:\n%s", help)
	}

	if got := pluginOutput(t, advice[1]); !strings.Contains(got, "--worker-threads") {
		t.Errorf("%q doesn't print the flags:\n%s", advice[1], got)
	}
}
