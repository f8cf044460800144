package sidecar

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// Options configures a sidecar.
type Options struct {
	// Binary is the path of the program. Empty: that of the function Binary.
	Binary string
	// Socket is the socket of the driver. Empty: no --csi-address.
	Socket string
	// Kubeconfig is the path of a kubeconfig. Empty: no --kubeconfig.
	Kubeconfig string
	// NoHTTP omits --http-endpoint. Then the sidecar has no readiness endpoint.
	NoHTTP bool
	// LogFile is the file to which the log is appended. Empty: a temporary file that is printed if the test fails.
	LogFile string
	// Args are additional arguments. They override the arguments for the other options.
	Args []string
	// Env contains additional environment variables as KEY=value.
	Env []string
}

// Sidecar is a csi-provisioner process, running or ended. Its methods are safe for concurrent use.
type Sidecar struct {
	*cluster.Process
	log  string // path of the log file
	from int64  // offset of the first line of this process in the log file

	mu      sync.Mutex
	address string // of the HTTP server, empty until the log contains it; guarded by mu
}

var started atomic.Int64

// Start starts the sidecar without waiting for readiness. When the test ends, the sidecar is killed, and its log is
// printed if the test has failed.
func Start(tb testing.TB, o Options) *Sidecar {
	tb.Helper()
	s := &Sidecar{}
	var args []string
	if o.Socket != "" {
		args = append(args, "--csi-address="+o.Socket)
	}
	if o.Kubeconfig != "" {
		args = append(args, "--kubeconfig="+o.Kubeconfig)
	}
	if !o.NoHTTP {
		// The kernel selects a port when the server starts, so no other process can take it.
		args = append(args, "--http-endpoint=127.0.0.1:0")
	}
	name := fmt.Sprintf("csi-provisioner-%d", started.Add(1))
	log := o.LogFile
	if log == "" {
		log = filepath.Join(tb.TempDir(), name+".log")
	}
	s.log = log
	if info, err := os.Stat(log); err == nil {
		s.from = info.Size()
	}
	root, err := cluster.RepoRoot()
	if err != nil {
		tb.Fatal(err)
	}
	race := os.Getenv("GORACE") + " suppressions=" + filepath.Join(root, "test/util/sidecar/race.supp")
	env := []string{"KUBECONFIG=", "GOGC=", "GORACE=" + race}
	if o.Binary == "" {
		o.Binary = Binary(tb)
	}
	process, err := cluster.StartProcess(cluster.Command{
		Name: name, Path: o.Binary, Args: append(args, o.Args...), Env: append(env, o.Env...), LogFile: log,
	})
	if err != nil {
		tb.Fatal(err)
	}
	s.Process = process
	tb.Cleanup(func() {
		s.Stop(0)
		if _, race, found := strings.Cut(s.Log(), "WARNING: DATA RACE"); found {
			tb.Errorf("the sidecar has a data race:%s", head(race, raceShown))
		}
		if tb.Failed() && o.LogFile == "" {
			tb.Logf("log of %s:\n%s", name, tail(s.Log(), logShown))
		}
	})
	return s
}

// The number of bytes that are printed if a test fails: from the end of the log, and from the first report of the race
// detector.
const (
	logShown  = 20_000
	raceShown = 8_000
)

func head(text string, most int) string {
	if len(text) <= most {
		return text
	}
	return text[:most] + "…"
}

func tail(text string, most int) string {
	if len(text) <= most {
		return text
	}
	return "…" + text[len(text)-most:]
}

// serving matches the log line with the address of the HTTP server.
var serving = regexp.MustCompile(`"Serving HTTP" address="([^"]+)"`)

// waitForAddress waits until the log contains the address of the HTTP server and returns it.
func (s *Sidecar) waitForAddress(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, await.Patience)
	defer cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.address == "" {
		running := s.Running() // checked before the log is read, so that its last line is not missed
		text, err := s.own()
		if err != nil {
			return "", err
		}
		if match := serving.FindSubmatch(text); match != nil {
			s.address = string(match[1])
			break
		}
		if !running {
			return "", errors.New("the sidecar has ended and never served HTTP")
		}
		select {
		case <-ctx.Done():
			return "", fmt.Errorf("wait until the sidecar serves HTTP: %w", context.Cause(ctx))
		case <-time.After(pollEvery):
		}
	}
	return s.address, nil
}

// own returns the log lines of this process.
func (s *Sidecar) own() ([]byte, error) {
	file, err := os.Open(s.log)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()
	if _, err := file.Seek(s.from, io.SeekStart); err != nil {
		return nil, err
	}
	return io.ReadAll(file)
}

// Get waits for the HTTP server of the sidecar and sends a GET request. It returns an error if the server cannot be
// reached.
func (s *Sidecar) Get(ctx context.Context, path string) (status int, body string, err error) {
	address, err := s.waitForAddress(ctx)
	if err != nil {
		return 0, "", err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+path, nil)
	if err != nil {
		return 0, "", err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, "", err
	}
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(response.Body)
	return response.StatusCode, string(text), err
}

// Ready waits until /readyz returns 200. It returns an error if the sidecar or ctx ends first.
func (s *Sidecar) Ready(ctx context.Context) error {
	said := "nothing"
	for {
		status, body, err := s.Get(ctx, "/readyz")
		if err == nil && status == http.StatusOK {
			return nil
		}
		if err == nil {
			said = fmt.Sprintf("%d %s", status, strings.TrimSpace(body))
		}
		select {
		case <-s.Done():
			code, _ := s.Wait(ctx)
			return fmt.Errorf("the sidecar ended with %d before it was ready:\n%s", code, tail(s.Log(), 2000))
		case <-ctx.Done():
			return fmt.Errorf("wait until the sidecar is ready: %w; it said %s", context.Cause(ctx), said)
		case <-time.After(pollEvery):
		}
	}
}

// MustBeReady waits until the sidecar is ready. It fails the test after await.Patience.
func (s *Sidecar) MustBeReady(tb testing.TB) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), await.Patience)
	defer cancel()
	if err := s.Ready(ctx); err != nil {
		tb.Fatal(err)
	}
}

const pollEvery = 20 * time.Millisecond

// Exits waits until the sidecar has ended and returns its exit code. It fails the test after d.
func (s *Sidecar) Exits(tb testing.TB, d time.Duration) int {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), d)
	defer cancel()
	code, err := s.Wait(ctx)
	if err != nil {
		tb.Fatalf("%v; log:\n%s", err, tail(s.Log(), 2000))
	}
	return code
}

// Says waits until the log contains the text. It fails the test after d.
func (s *Sidecar) Says(tb testing.TB, text string, d time.Duration) {
	tb.Helper()
	deadline := time.Now().Add(d)
	for !strings.Contains(s.Log(), text) {
		if time.Now().After(deadline) {
			tb.Fatalf("the log does not say %q within %s:\n%s", text, d, tail(s.Log(), 2000))
		}
		time.Sleep(pollEvery)
	}
}

// Terminate sends SIGTERM.
func (s *Sidecar) Terminate() {
	_ = s.Signal(syscall.SIGTERM) // fails only if the process has ended
}

// Kill sends SIGKILL and waits until the process has ended.
func (s *Sidecar) Kill() { s.Stop(0) }
