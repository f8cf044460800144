package e2e

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/pkg/preflight"
	"github.com/csi-sidecars/external-provisioner/test/cluster"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/sidecar"
)

// workstation follows the manual as an administrator would: in a shell with kubectl, the plugin and a copy of deploy/.
type workstation struct {
	t          *testing.T
	dir        string
	kubeconfig string
	// values replace the placeholders in the manual.
	values map[string]string
}

func newWorkstation(t *testing.T, w *sidecar.World) *workstation {
	t.Helper()
	ws := &workstation{
		t: t, dir: t.TempDir(), kubeconfig: w.Cluster.Kubeconfig(),
		values: map[string]string{"NAMESPACE": w.Namespace, "DRIVER": w.Driver.Name()},
	}
	if err := os.CopyFS(filepath.Join(ws.dir, "deploy"), os.DirFS(deploy.Path(t))); err != nil {
		t.Fatal(err)
	}
	binDir := cmp.Or(os.Getenv(cluster.BinDirVariable), deploy.Path(t, "..", "bin", "cluster"))
	for name, program := range map[string]string{
		"kubectl":                 must[string](t)(filepath.Abs(filepath.Join(binDir, "kubectl"))),
		"kubectl-csi_provisioner": sidecar.Binary(t),
	} {
		if err := os.Symlink(program, filepath.Join(ws.dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	return ws
}

var upperCaseWord = regexp.MustCompile(`\b[A-Z]+\b`)

// quote returns the text of a page of the manual from start to end, with its placeholders replaced.
func (ws *workstation) quote(page, start, end string) string {
	ws.t.Helper()
	_, text, found := strings.Cut(string(deploy.ReadFile(ws.t, "..", "docs", page)), start)
	if !found {
		ws.t.Fatalf("%s does not print %q", page, start)
	}
	text, _, _ = strings.Cut(text, end)
	return upperCaseWord.ReplaceAllStringFunc(start+text, func(word string) string { return cmp.Or(ws.values[word], word) })
}

// command returns the command of a page that begins with start.
func (ws *workstation) command(page, start string) string {
	ws.t.Helper()
	return ws.quote(page, start, "\n")
}

// save writes the file that a page prints below a comment with its path.
func (ws *workstation) save(page, path string) {
	ws.t.Helper()
	ws.write(path, ws.quote(page, "# "+path+"\n", "```"))
}

func (ws *workstation) write(path, text string) {
	ws.t.Helper()
	path = filepath.Join(ws.dir, path)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		ws.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		ws.t.Fatal(err)
	}
}

func (ws *workstation) try(command string) (code int, output string) {
	ws.t.Helper()
	shell := exec.CommandContext(ws.t.Context(), "sh", "-c", command)
	shell.Dir = ws.dir
	shell.Env = []string{
		"PATH=" + ws.dir + ":" + os.Getenv("PATH"), "HOME=" + ws.dir, "KUBECONFIG=" + ws.kubeconfig, "GORACE=atexit_sleep_ms=0",
	}
	out, err := shell.CombinedOutput()
	if shell.ProcessState == nil {
		ws.t.Fatal(err)
	}
	ws.t.Logf("$ %s\n%s", command, out)
	return shell.ProcessState.ExitCode(), string(out)
}

// run ends the test if the command fails.
func (ws *workstation) run(command string) string {
	ws.t.Helper()
	code, output := ws.try(command)
	if code != 0 {
		ws.t.Fatalf("exit code %d", code)
	}
	return output
}

var twoAnswers = regexp.MustCompile(`\nWill it work\? +(\w+).*\nWill it be crash-safe\? +(\w+)`)

// check runs a check command, compares its answers and its exit code, and returns its output.
func (ws *workstation) check(command string, works, crashSafe preflight.Verdict) string {
	ws.t.Helper()
	code, output := ws.try(command)
	if got := twoAnswers.FindStringSubmatch(output); got == nil || got[1] != string(works) || got[2] != string(crashSafe) {
		ws.t.Fatalf("want the answers %s and %s", works, crashSafe)
	}
	if want := map[preflight.Verdict]int{preflight.No: 1, preflight.Partly: 1}[works]; code != want {
		ws.t.Errorf("exit code %d, want %d", code, want)
	}
	return output
}
