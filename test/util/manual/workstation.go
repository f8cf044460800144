package manual

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/check"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// Workstation follows the manual as an administrator would: in a shell with kubectl, the plugin and a copy of deploy/.
type Workstation struct {
	// Kubeconfig is that of an administrator, unless a test changes it.
	Kubeconfig string
	Values     Values

	t   *testing.T
	dir string
}

// NewWorkstation returns a workstation for the cluster, the namespace and the driver of w.
func NewWorkstation(t *testing.T, w *sidecar.World) *Workstation {
	t.Helper()
	ws := &Workstation{
		t: t, dir: t.TempDir(), Kubeconfig: w.Cluster.Kubeconfig(),
		Values: Values{"NAMESPACE": w.Namespace, "DRIVER": w.Driver.Name()},
	}
	if err := os.CopyFS(filepath.Join(ws.dir, "deploy"), os.DirFS(deploy.Path(t))); err != nil {
		t.Fatal(err)
	}
	binDir, err := filepath.Abs(cmp.Or(os.Getenv(cluster.BinDirVariable), deploy.Path(t, "..", "bin", "cluster")))
	if err != nil {
		t.Fatal(err)
	}
	for name, program := range map[string]string{
		"kubectl":                          filepath.Join(binDir, "kubectl"),
		"kubectl-csi_provisioner":          sidecar.Binary(t),
		"kubectl_complete-csi_provisioner": sidecar.Binary(t),
	} {
		if err := os.Symlink(program, filepath.Join(ws.dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	return ws
}

// Command returns the first command on a page that begins with a match of the pattern.
func (ws *Workstation) Command(page, pattern string) string {
	ws.t.Helper()
	return Command(ws.t, page, pattern, ws.Values)
}

// Save writes the file that a page prints below a comment with its path.
func (ws *Workstation) Save(page, path string) {
	ws.t.Helper()
	ws.Write(path, quote(ws.t, page, "# "+regexp.QuoteMeta(path)+"\n[^`]*", ws.Values))
}

// Write writes a file below the shell's directory.
func (ws *Workstation) Write(path, text string) {
	ws.t.Helper()
	path = filepath.Join(ws.dir, path)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		ws.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		ws.t.Fatal(err)
	}
}

// Try runs a command, also in a clean-up, and logs its output.
func (ws *Workstation) Try(command string) (code int, output string) {
	ws.t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ws.t.Context()), await.Patience)
	defer cancel()
	shell := exec.CommandContext(ctx, "sh", "-c", command)
	shell.WaitDelay = time.Second // a child of the killed shell may keep the output open
	shell.Dir = ws.dir
	shell.Env = []string{
		"PATH=" + ws.dir + ":" + os.Getenv("PATH"), "HOME=" + ws.dir, "KUBECONFIG=" + ws.Kubeconfig,
		"GORACE=" + os.Getenv("GORACE"), "GOGC=" + os.Getenv("GOGC"),
	}
	out, err := shell.CombinedOutput()
	if shell.ProcessState == nil {
		ws.t.Fatal(err)
	}
	ws.t.Logf("$ %s\n%s", command, out)
	return shell.ProcessState.ExitCode(), string(out)
}

// Run is Try, but ends the test if the command fails.
func (ws *Workstation) Run(command string) string {
	ws.t.Helper()
	code, output := ws.Try(command)
	if code != 0 {
		ws.t.Fatalf("exit code %d", code)
	}
	return output
}

var twoAnswers = regexp.MustCompile(`\nIs it set up to work\? +(\w+).*\nWill it be crash-safe\? +(\w+)`)

// Check runs a check command, compares its answers and its exit code, and returns its output.
func (ws *Workstation) Check(command string, works, crashSafe check.Verdict) string {
	ws.t.Helper()
	code, output := ws.Try(command)
	if got := twoAnswers.FindStringSubmatch(output); got == nil || got[1] != string(works) || got[2] != string(crashSafe) {
		ws.t.Fatalf("want the answers %s and %s", works, crashSafe)
	}
	if want := map[check.Verdict]int{check.No: 1, check.Partly: 1}[works]; code != want {
		ws.t.Errorf("exit code %d, want %d", code, want)
	}
	return output
}
