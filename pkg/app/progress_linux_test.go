package app

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/csi-sidecars/external-provisioner/test/util/await"
)

const (
	progressLine = "0.0 MB received, waiting for "
	// pastProgressDelay leaves time for a progress line that must not come.
	pastProgressDelay = 3 * time.Second
)

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// openTerminal returns both ends of a pseudo-terminal.
func openTerminal(t *testing.T) (screen, device *os.File) {
	t.Helper()
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	mustSucceed(t, err)
	mustSucceed(t, unix.IoctlSetPointerInt(int(screen.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(int(screen.Fd()), unix.TIOCGPTN)
	mustSucceed(t, err)
	device, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	mustSucceed(t, err)
	return screen, device
}

func openPipe(t *testing.T) (reader, writer *os.File) {
	t.Helper()
	reader, writer, err := os.Pipe()
	mustSucceed(t, err)
	return reader, writer
}

// slowCommand is a command whose API server doesn't respond until finish is called.
type slowCommand struct {
	args    string
	open    func(*testing.T) (reader, writer *os.File) // for both stdout and stderr
	respond http.HandlerFunc
	user    clientcmdapi.AuthInfo

	requested, released, ended chan struct{}

	mu     sync.Mutex
	output strings.Builder
}

// forbid lets a command read nothing but the version.
func forbid(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/version" {
		w.WriteHeader(http.StatusForbidden)
	}
	_, _ = io.WriteString(w, "{}")
}

// cutOff sends too short a body, for which client-go logs an error.
func cutOff(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Length", "100") }

// start returns when the command has sent its first request.
func (c *slowCommand) start(t *testing.T) {
	t.Helper()
	c.requested, c.released, c.ended = make(chan struct{}), make(chan struct{}), make(chan struct{})
	noteRequest := sync.OnceFunc(func() { close(c.requested) })
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		noteRequest()
		select {
		case <-c.released:
			c.respond(w, r)
		case <-t.Context().Done():
		}
	}))
	t.Cleanup(server.Close)
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	mustSucceed(t, clientcmd.WriteToFile(clientcmdapi.Config{
		Clusters:       map[string]*clientcmdapi.Cluster{"c": {Server: server.URL, InsecureSkipTLSVerify: true}},
		AuthInfos:      map[string]*clientcmdapi.AuthInfo{"u": &c.user},
		Contexts:       map[string]*clientcmdapi.Context{"c": {Cluster: "c", AuthInfo: "u"}},
		CurrentContext: "c",
	}, kubeconfig))

	reader, writer := c.open(t)
	defer writer.Close()
	process := exec.CommandContext(t.Context(), os.Args[0], append(strings.Fields(c.args), "--wait=5m", "--kubeconfig="+kubeconfig)...)
	process.Stdout, process.Stderr = writer, writer
	process.Env = append(process.Environ(), envProgram+"=", "KUBERNETES_SERVICE_HOST=")
	mustSucceed(t, process.Start())
	go func() {
		defer close(c.ended)
		defer reader.Close()
		_, _ = io.Copy(c, reader) // A terminal ends with an error when the process has closed it.
		_ = process.Wait()        // The command fails, because it can read nothing.
	}()

	select {
	case <-c.requested:
	case <-c.ended:
		t.Fatalf("the command has sent no request: %q", c.printed())
	}
}

func (c *slowCommand) Write(text []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.output.Write(text)
}

func (c *slowCommand) printed() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.output.String()
}

// finish lets the API server respond, and returns all output.
func (c *slowCommand) finish() string {
	close(c.released)
	<-c.ended
	return c.printed()
}

func TestProgressLineIsRemovedBeforeOtherOutput(t *testing.T) {
	t.Parallel()
	const removed = "(" + progressLine + "[\\w, ]+\r +\r)+"
	login := clientcmdapi.AuthInfo{Exec: &clientcmdapi.ExecConfig{
		APIVersion: "client.authentication.k8s.io/v1", InteractiveMode: clientcmdapi.NeverExecInteractiveMode,
		Command: "sh", Args: []string{"-c", fmt.Sprintf(`printf 'Password: ' >&2; sleep %.0f; echo accepted >&2
			echo '{"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": {"token": "t"}}'`,
			pastProgressDelay.Seconds())},
	}}
	for name, tc := range map[string]struct {
		command *slowCommand
		want    string // matches the beginning of the output
	}{
		"an answer":      {&slowCommand{args: "status", respond: forbid}, removed + "Whether something is stuck"},
		"an error":       {&slowCommand{args: "explain pv/a", respond: forbid}, removed + `\S+ explain: read PersistentVolume a`},
		"a logged error": {&slowCommand{args: "explain pv/a", respond: cutOff}, removed + `E\d{4} .*reading response body`},
		"a login":        {&slowCommand{args: "status", respond: forbid, user: login}, "Password: accepted\r\n" + removed + "Whether"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := tc.command
			c.open = openTerminal
			c.start(t)
			await.Until(t, "the progress line is shown", func() bool { return strings.Contains(c.printed(), progressLine) })

			output := c.finish()
			if !regexp.MustCompile("^" + tc.want).MatchString(output) {
				t.Errorf("got %q, want %q", output, tc.want)
			}
		})
	}
}

func TestNoProgressLineForPrograms(t *testing.T) {
	t.Parallel()
	piped := &slowCommand{args: "status", open: openPipe, respond: forbid}
	structured := &slowCommand{args: "status -o json", open: openTerminal, respond: forbid}
	piped.start(t)
	structured.start(t)
	time.Sleep(pastProgressDelay)

	if output := piped.finish(); !strings.HasPrefix(output, "Whether something is stuck") || strings.Contains(output, "\r") {
		t.Errorf("a pipe got %q", output)
	}
	var report struct{ Verdict string }
	output := structured.finish()
	if err := json.NewDecoder(strings.NewReader(output)).Decode(&report); err != nil || report.Verdict != "unknown" {
		t.Errorf("the output does not begin with the JSON report (%v): %q", err, output)
	}
}
