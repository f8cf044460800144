package plugin

import (
	"fmt"
	"io/fs"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

const (
	repository = "../.."
	onWindows  = runtime.GOOS == "windows"
)

// executable returns the name of a program's file on this system.
func executable(name string) string {
	if onWindows {
		return name + ".exe"
	}
	return name
}

// install puts the binary into a new directory, both as the plugin and under its own name. The name
// of the directory has a space, as is common on Windows.
func install(t *testing.T) (plugin, standalone string) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "my programs")
	plugin = filepath.Join(dir, executable("kubectl-csi_provisioner"))
	standalone = filepath.Join(dir, executable("csi-provisioner"))

	source := os.Getenv("CSI_PROVISIONER")
	switch {
	case source == "":
		source = build(t)
	case !filepath.IsAbs(source):
		source = filepath.Join(repository, source)
	}
	binary, err := os.ReadFile(source)
	if err != nil {
		t.Fatal(err)
	}

	writeFile(t, plugin, binary)
	writeFile(t, standalone, binary)
	return plugin, standalone
}

// build returns the path of a new binary. It doesn't run hack/go.sh, which Windows can't start, but
// inherits the flags of that script.
func build(t *testing.T) string {
	t.Helper()
	// Go's test cache notices a changed source file only if the test itself has looked at it.
	for _, name := range []string{"go.mod", "cmd", "deploy", "pkg"} {
		stopAtError := func(_ string, _ fs.DirEntry, err error) error { return err }
		if err := filepath.WalkDir(filepath.Join(repository, name), stopAtError); err != nil {
			t.Fatal(err)
		}
	}

	binary := filepath.Join(t.TempDir(), executable("built"))
	command := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", "-o", binary, "./cmd/csi-provisioner")
	command.Dir = repository
	command.Env = append(os.Environ(), "CGO_ENABLED=0")
	if output, err := command.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", command, err, output)
	}
	return binary
}

func writeFile(t *testing.T, path string, content []byte) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, content, 0o700); err != nil {
		t.Fatal(err)
	}
}

// workstation is the account of a user whose kubeconfig is in its default place.
type workstation struct {
	t          *testing.T
	cluster    fakeCluster
	home       string
	kubeconfig string
}

const kubeconfigFormat = `
current-context: fake
contexts: [{name: fake, context: {cluster: fake, namespace: shop}}]
clusters: [{name: fake, cluster: {server: %q}}]
`

func newWorkstation(t *testing.T) *workstation {
	t.Helper()
	ws := &workstation{
		t:       t,
		cluster: newCluster(t),
		home:    filepath.Join(t.TempDir(), "my home"),
	}
	server := httptest.NewServer(ws.cluster)
	t.Cleanup(server.Close)

	ws.kubeconfig = filepath.Join(ws.home, ".kube", "config")
	writeFile(t, ws.kubeconfig, fmt.Appendf(nil, kubeconfigFormat, server.URL))
	return ws
}

// run returns the exit code and the output of a program.
func (ws *workstation) run(program string, args ...string) (code int, output string) {
	ws.t.Helper()
	command := exec.CommandContext(ws.t.Context(), program, args...)
	// Nothing may lead the program to a real cluster.
	command.Env = append(os.Environ(), "KUBECONFIG=", "KUBERNETES_SERVICE_HOST=", "HOME=", "HOMEDRIVE=", "HOMEPATH=")
	if onWindows {
		command.Env = append(command.Env, "USERPROFILE="+ws.home)
	} else {
		command.Env = append(command.Env, "HOME="+ws.home)
	}

	printed, err := command.CombinedOutput()
	if command.ProcessState == nil {
		ws.t.Fatal(err)
	}
	ws.t.Logf("%s %s\n%s", program, strings.Join(args, " "), printed)
	return command.ProcessState.ExitCode(), string(printed)
}

// paste runs a command line in the system's shell, and returns its exit code.
func (ws *workstation) paste(line string) (code int) {
	ws.t.Helper()
	// As an argument of cmd, the line would be quoted once more.
	script := filepath.Join(ws.t.TempDir(), "pasted.cmd")
	writeFile(ws.t, script, []byte(line+"\n"))

	if onWindows {
		code, _ = ws.run("cmd", "/c", script)
	} else {
		code, _ = ws.run("sh", script)
	}
	return code
}
