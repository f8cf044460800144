package main

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// programsDir has the programs of all tests.
var programsDir string

func TestMain(m *testing.M) {
	os.Exit(func() int {
		var err error
		if programsDir, err = os.MkdirTemp("", "programs-"); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		defer os.RemoveAll(programsDir)
		return m.Run()
	}())
}

// buildOnce builds the demo and the driver, and links to what make has put into bin.
var buildOnce = sync.OnceValue(func() error {
	root, err := cluster.RepoRoot()
	if err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Join(root, "bin", "csi-provisioner")); err != nil {
		return fmt.Errorf("%w: run `make build`", err)
	}
	for _, name := range []string{"csi-provisioner", "cluster", "node"} {
		if err := os.Symlink(filepath.Join(root, "bin", name), filepath.Join(programsDir, name)); err != nil {
			return err
		}
	}
	return sidecar.Build("-ldflags=-s -w", "-o", programsDir, "./test/demo", "./test/memdriver/cmd/memdriver")
})

// buildPrograms returns the directory with the demo and all that it runs.
func buildPrograms(t *testing.T) (dir string) {
	t.Helper()
	cluster.Integration(t)
	if err := buildOnce(); err != nil {
		t.Fatal(err)
	}
	return programsDir
}

// runDemo runs the demo, interrupts it after an output line that contains interruptAt, and returns its output and exit code. The test
// fails if processes or temporary files remain.
func runDemo(t *testing.T, dir, interruptAt string, args ...string) (output string, exitCode int) {
	t.Helper()
	tmp, err := os.MkdirTemp("", "demo-") // Not t.TempDir, because the path of a socket is limited to 108 bytes.
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(tmp)
	cmd := exec.CommandContext(t.Context(), filepath.Join(dir, "demo"), append(args, "-bin="+dir)...)
	cmd.Env = append(os.Environ(), "TMPDIR="+tmp)
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	var stderr strings.Builder
	cmd.Stderr = &stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	lines, interrupted := bufio.NewScanner(stdout), false
	for lines.Scan() {
		b.WriteString(lines.Text() + "\n")
		if interruptAt != "" && !interrupted && strings.Contains(lines.Text(), interruptAt) {
			interrupted = true
			if err := cmd.Process.Signal(syscall.SIGINT); err != nil {
				t.Error(err)
			}
		}
	}
	_ = cmd.Wait() // The caller checks the exit code.
	if interruptAt != "" && !interrupted {
		t.Errorf("there was no line with %q", interruptAt)
	}
	if left := processesWith(t, tmp); len(left) > 0 {
		t.Errorf("remaining processes: %q", left)
	}
	if entries, err := os.ReadDir(tmp); err != nil || len(entries) > 0 {
		t.Errorf("remaining temporary files: %v, %v", entries, err)
	}
	return b.String() + stderr.String(), cmd.ProcessState.ExitCode()
}

// processesWith returns the command lines that contain text. Those of the demo's programs contain its directory.
func processesWith(t *testing.T, text string) []string {
	t.Helper()
	files, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	var found []string
	for _, file := range files {
		line, err := os.ReadFile(file)
		if err == nil && strings.Contains(string(line), text) { // An error means that the process has ended.
			found = append(found, string(line))
		}
	}
	return found
}

func TestDemoOutput(t *testing.T) {
	t.Parallel()
	output, exitCode := runDemo(t, buildPrograms(t), "")
	if exitCode != 0 {
		t.Fatalf("exit code %d:\n%s", exitCode, output)
	}
	rest := output
	for _, want := range []string{
		`csi-provisioner is ready`,
		`Bound to pvc-[0-9a-f-]{36} after \d+ ms`,
		`status +Bound`,
		`Provisioning +External provisioner is provisioning`,
		`ProvisioningSucceeded +Successfully provisioned volume pvc-`,
		`CreateVolume +pvc-`,
		`DeleteVolume +`,
		`the driver has no volumes`,
		`csi-provisioner stopped \(exit code 0\)`,
		`the control plane stopped`,
	} {
		at := regexp.MustCompile(want).FindStringIndex(rest)
		if at == nil {
			t.Fatalf("no %q, or not in this order, in:\n%s", want, output)
		}
		rest = rest[at[1]:]
	}
}

//nolint:tparallel // five control planes at once are too many
func TestDemoLeavesNothingWhenInterrupted(t *testing.T) {
	t.Parallel()
	dir := buildPrograms(t)
	keep := []string{"-keep"}
	for line, tc := range map[string]struct {
		args []string
		// mayFinish allows the exit code 0, because the demo may finish before it handles the signal.
		mayFinish bool
	}{
		"1. Start a Kubernetes control plane": {},
		"etcd is ready":                       {},
		"the driver is listening":             {args: keep, mayFinish: true},
		"3. Create StorageClass":              {args: keep, mayFinish: true},
		"6. Delete the PVC":                   {mayFinish: true},
	} {
		t.Run(line, func(t *testing.T) {
			output, exitCode := runDemo(t, dir, line, tc.args...)
			if exitCode != 130 && (exitCode != 0 || !tc.mayFinish) {
				t.Errorf("exit code: want 130, got %d:\n%s", exitCode, output)
			}
		})
	}
}

func TestDemoKeepsRunningUntilInterrupted(t *testing.T) {
	t.Parallel()
	dir := buildPrograms(t)
	output, exitCode := runDemo(t, dir, "delete pvc data", "-keep")
	if exitCode != 0 {
		t.Errorf("exit code after Ctrl-C: want 0, got %d", exitCode)
	}
	if want := dir + "/cluster/kubectl --kubeconfig "; !strings.Contains(output, want) {
		t.Errorf("no %q in:\n%s", want, output)
	}
}
