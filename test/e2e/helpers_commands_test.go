package e2e

import (
	"bytes"
	"errors"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

const explainRights = "explain-rights.yaml"

// runCommand runs a command with the arguments of the sidecar. KUBECONFIG names a missing file: --kubeconfig must take precedence.
func runCommand(t *testing.T, o sidecar.Options, command string, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	all := slices.Concat([]string{command, "--kubeconfig=" + o.Kubeconfig}, o.Args, args)
	process := exec.CommandContext(t.Context(), sidecar.Binary(t), all...)
	process.Env = append(process.Environ(), append([]string{"KUBECONFIG=/does/not/exist"}, o.Env...)...)
	var out, errs bytes.Buffer
	process.Stdout, process.Stderr = &out, &errs
	err := process.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return exit.ExitCode(), out.String(), errs.String()
	}
	if err != nil {
		t.Fatal(err)
	}
	return 0, out.String(), errs.String()
}

func wantOutput(t *testing.T, output, text string) {
	t.Helper()
	if !strings.Contains(output, text) {
		t.Errorf("the output lacks %q", text)
	}
}

// wantAnswer runs a command in the namespace, and checks its exit code and a part of its output.
func (s *environment) wantAnswer(kubeconfig, command string, wantCode int, wantText string) {
	s.t.Helper()
	words := strings.Fields(command)
	code, stdout, stderr := runCommand(s.t, sidecar.Options{Kubeconfig: kubeconfig}, words[0], append([]string{"-n", s.Namespace}, words[1:]...)...)
	s.t.Logf("$ %s\n%s%s", command, stdout, stderr)
	if code != wantCode || !strings.Contains(strings.Join(strings.Fields(stdout+stderr), " "), wantText) {
		s.t.Fatalf("exit code %d, want %d and %q", code, wantCode, wantText)
	}
}
