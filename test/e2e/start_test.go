package e2e

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

func TestInvalidOptionsEndTheProcess(t *testing.T) {
	t.Parallel()
	driver := memdriver.Serve(t, memdriver.Config{})
	t.Cleanup(func() { // after all subtests
		if calls := driver.Calls(); len(calls) != 0 {
			t.Errorf("the driver was called: %v", calls)
		}
	})
	missing := filepath.Join(t.TempDir(), "missing")
	tests := map[string]struct {
		options  sidecar.Options
		wantCode int
		want     []string
	}{
		"an unknown flag": {options: sidecar.Options{Args: []string{"--volume-name-prefixx=a"}}, wantCode: 2, want: []string{"--volume-name-prefixx"}},
		"a removed flag":  {options: sidecar.Options{Args: []string{"--provisioner=a"}}, wantCode: 2, want: []string{"provisioner"}},
		"an invalid value": {
			options: sidecar.Options{Args: []string{"--timeout=10"}}, wantCode: 2, want: []string{"--timeout"},
		},
		"several errors": {
			options:  sidecar.Options{Args: []string{"--volume-name-uuid-length=0", "--timeout=-1s", "--node-deployment"}, Env: []string{"NODE_NAME="}},
			wantCode: 1, want: []string{"--volume-name-uuid-length", "--timeout", "NODE_NAME"},
		},
		"an unreadable kubeconfig": {options: sidecar.Options{Socket: driver.Socket(), Kubeconfig: missing}, wantCode: 1, want: []string{missing}},
		"an invalid socket address": {
			options: sidecar.Options{Kubeconfig: missing, Args: []string{"--csi-address=tcp://h:1"}}, wantCode: 1, want: []string{"tcp://h:1"},
		},
	}
	for name, tc := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			process := sidecar.Start(t, tc.options)
			if code := process.Exits(t, shortTimeout); code != tc.wantCode {
				t.Errorf("exit code %d, want %d", code, tc.wantCode)
			}
			for _, want := range tc.want {
				if !strings.Contains(process.Log(), want) {
					t.Errorf("no %q in the log:\n%s", want, process.Log())
				}
			}
		})
	}
}

func TestVersionAndHelp(t *testing.T) {
	t.Parallel()
	for flag, want := range map[string]string{"--version": sidecar.Version(t), "--help": "--csi-address"} {
		process := sidecar.Start(t, sidecar.Options{NoHTTP: true, Args: []string{flag, "--node-deployment"}, Env: []string{"NODE_NAME="}})
		if code := process.Exits(t, shortTimeout); code != 0 || !strings.Contains(process.Log(), want) {
			t.Errorf("%s: exit code %d, output %q", flag, code, process.Log())
		}
	}
}

// The sidecar waits for the driver and logs that. Meanwhile it is healthy but not ready.
func TestWaitForDriver(t *testing.T) {
	t.Parallel()
	w := sidecar.NewWorld(t, cluster.Shared(t), memdriver.Config{NotReady: true})
	w.Driver.Stop()
	process := sidecar.Start(t, w.Options())
	notReadyBeforeLog(t, process, "Waiting for the CSI driver")
	process.Says(t, w.Driver.Socket(), shortTimeout)
	wantStatus(t, process, "/readyz", http.StatusServiceUnavailable)
	wantStatus(t, process, "/healthz", http.StatusOK)

	if err := w.Driver.Start(); err != nil {
		t.Fatal(err)
	}
	if _, err := w.Driver.WaitEnded(t.Context(), "Probe", 2); err != nil {
		t.Fatal(err)
	}
	wantStatus(t, process, "/readyz", http.StatusServiceUnavailable)
	w.Driver.Change(func(cfg *memdriver.Config) { cfg.NotReady = false })
	process.MustBeReady(t)
	w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("c"))))
	w.Bound(t, "data")
}

// notReadyBeforeLog polls /readyz until the log contains the text, and fails the test if the sidecar is ready before.
func notReadyBeforeLog(t *testing.T, process *sidecar.Sidecar, text string) {
	t.Helper()
	for begin := time.Now(); !strings.Contains(process.Log(), text) && process.Running(); {
		if status, body, err := process.Get(t.Context(), "/readyz"); err == nil && status == http.StatusOK {
			t.Errorf("ready too early: %s", body)
			return
		}
		if time.Since(begin) > await.Patience {
			t.Fatalf("the log does not contain %q", text)
		}
		time.Sleep(time.Millisecond)
	}
}

func wantStatus(t *testing.T, process *sidecar.Sidecar, path string, want int) {
	t.Helper()
	status, body, err := process.Get(t.Context(), path)
	if err != nil || status != want {
		t.Errorf("%s answers %d %q, %v, want %d", path, status, body, err, want)
	}
}

func TestWaitForAPIServer(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "the back-off of clients after a restart of the API server")
	c := cluster.StartForTest(t, cluster.Options{})
	w := sidecar.NewWorld(t, c, memdriver.Config{})
	class := w.Class(t, fixture.Class("c"))
	w.Claim(t, fixture.Claim("data").Class(class))
	c.StopAPIServer()
	process := sidecar.Start(t, w.Options())
	notReadyBeforeLog(t, process, "check that the API server can be reached")
	wantStatus(t, process, "/readyz", http.StatusServiceUnavailable)
	if err := c.StartAPIServer(t.Context()); err != nil {
		t.Fatal(err)
	}
	process.MustBeReady(t)
	w.Bound(t, "data")
}

func TestProcessorsAfterStartup(t *testing.T) {
	t.Parallel()
	for variable, want := range map[string]string{"GOMAXPROCS=": "1", "GOMAXPROCS=3": "3"} {
		s := &environment{World: newWorld(t), t: t}
		o := s.Options()
		o.Env = append(o.Env, variable)
		s.sidecar = sidecar.Start(t, o)
		s.awaitSample("go_gc_cycles_forced_gc_cycles_total 1") // Returning memory is the last step of startup.
		s.awaitSample("go_sched_gomaxprocs_threads " + want)
	}
}
