package app

import (
	"encoding/base64"
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// readingCommands has a command line for each command that needs no driver.
var readingCommands = []string{
	"status", "explain -A", "explain pv/a", "check deploy/a -n a", "operations -A", "deleted -A", "undelete -n a a",
}

// serveTLS starts an API server, and returns its URL and the file with its certificate.
func serveTLS(t *testing.T, handler http.HandlerFunc) (url, caFile string) {
	t.Helper()
	server := httptest.NewUnstartedServer(handler)
	server.EnableHTTP2 = true
	server.StartTLS()
	t.Cleanup(server.Close)
	caFile = filepath.Join(t.TempDir(), "ca.crt")
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	requireNoError(t, os.WriteFile(caFile, certificate, 0o600))
	return server.URL, caFile
}

// homeWith returns the environment of a user whose default kubeconfig has this server and user.
func homeWith(t *testing.T, url, caFile string, user *clientcmdapi.AuthInfo) []string {
	t.Helper()
	home := t.TempDir()
	requireNoError(t, clientcmd.WriteToFile(clientcmdapi.Config{
		Clusters:       map[string]*clientcmdapi.Cluster{"c": {Server: url, CertificateAuthority: caFile}},
		AuthInfos:      map[string]*clientcmdapi.AuthInfo{"u": user},
		Contexts:       map[string]*clientcmdapi.Context{"c": {Cluster: "c", AuthInfo: "u"}},
		CurrentContext: "c",
	}, filepath.Join(home, ".kube", "config")))
	return []string{"HOME=" + home, "USERPROFILE=" + home, "PATH=" + os.Getenv("PATH")}
}

func TestConnectionFlagsReachTheServerButNoLog(t *testing.T) {
	t.Parallel()
	const secret = "s3cret"
	basic := base64.StdEncoding.EncodeToString([]byte("me:" + secret))
	otherURL, otherCA := serveTLS(t, func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("the cluster of the current context got a request for %s", r.URL)
	})
	withKubeconfig := homeWith(t, otherURL, otherCA, &clientcmdapi.AuthInfo{Token: "stored"})
	withoutKubeconfig := []string{"HOME=" + t.TempDir()}

	type connection struct {
		env           []string
		args          string
		authorization string
	}
	tests := map[string]connection{
		"no kubeconfig":          {withoutKubeconfig, "status --server=https://HOST --token=" + secret, "Bearer " + secret},
		"the kubeconfig's token": {withKubeconfig, "status --server=https://HOST", "Bearer stored"},
		"--master, without it":   {withKubeconfig, "status --master=https://HOST", ""},
		"a password":             {withoutKubeconfig, "status --server=https://HOST --username=me --password=" + secret, "Basic " + basic},
		"a password in the URL":  {withKubeconfig, "status --server=https://me:" + secret + "@HOST", "Basic " + basic},
	}
	for _, command := range readingCommands {
		tests[command] = connection{withKubeconfig, command + " --server=https://HOST --token=" + secret, "Bearer " + secret}
	}

	for name, tc := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var requested atomic.Bool
			url, caFile := serveTLS(t, func(w http.ResponseWriter, r *http.Request) {
				requested.Store(true)
				if got := r.Header.Get("Authorization"); got != tc.authorization {
					t.Errorf("%s came with %q, want %q", r.URL, got, tc.authorization)
				}
				w.WriteHeader(http.StatusForbidden)
			})
			args := strings.Fields(strings.ReplaceAll(tc.args, "HOST", strings.TrimPrefix(url, "https://")))

			got := start(t, "fail", tc.env, append(args, "--certificate-authority="+caFile, "-v=9")...).wait(t)
			output := got.stdout + got.stderr
			if !requested.Load() || strings.Contains(output, secret) || strings.Contains(output, basic) {
				t.Errorf("want a request (%t), and no credential in:\n%s", requested.Load(), output)
			}
		})
	}
}

func TestConnectionFlagsThatAreRefused(t *testing.T) {
	t.Parallel()
	const server = "https://127.0.0.1:1"
	for args, want := range map[string]string{
		"status --server=" + server + " --master=" + server:         "either --server or --master",
		"status --server=" + server + " --kubeconfig=/no/such/file": "/no/such/file",
		"status --token=t": "set --kubeconfig or --server",
		"--token=t":        "unknown flag: --token",
		"run --server=s":   "unknown flag: --server",
	} {
		if got := start(t, "fail", nil, strings.Fields(args)...).wait(t); got.code == exitOK || !strings.Contains(got.stderr, want) {
			t.Errorf("%s: exit %d, %q, want %q", args, got.code, got.stderr, want)
		}
	}
}

func TestSidecarLogsNoPasswordOfItsServer(t *testing.T) {
	t.Parallel()
	got := start(t, "fail", nil, "--master=https://me:s3cret@127.0.0.1:1").wait(t)
	if !strings.Contains(got.stderr, "--master=https://127.0.0.1:1") || strings.Contains(got.stderr, "s3cret") {
		t.Errorf("the log is:\n%s", got.stderr)
	}
}

func TestEachCommandLeavesTimeForASlowLogin(t *testing.T) {
	t.Parallel()
	for _, command := range plugin.Commands(options.New(options.Environment{})) {
		if base := command.Shared(); base.Wait < 5*time.Minute {
			t.Errorf("%s waits only %s", base.Name, base.Wait)
		}
	}
}

func TestTimeoutNamesItsFlag(t *testing.T) {
	t.Parallel()
	token := &clientcmdapi.AuthInfo{Token: "t"}
	// This login outlasts --wait, and then fails with an error that says nothing about time.
	slowLogin := &clientcmdapi.AuthInfo{Exec: &clientcmdapi.ExecConfig{
		APIVersion: "client.authentication.k8s.io/v1", InteractiveMode: clientcmdapi.NeverExecInteractiveMode,
		Command: "sh", Args: []string{"-c", "sleep 0.2; exit 1"},
	}}
	for name, tc := range map[string]struct {
		user     *clientcmdapi.AuthInfo
		respond  http.HandlerFunc
		wait     string
		timesOut bool
	}{
		"a silent server": {token, func(_ http.ResponseWriter, r *http.Request) { waitForClient(r) }, "200ms", true},
		"a slow list": {token, func(w http.ResponseWriter, r *http.Request) {
			_ = http.NewResponseController(w).Flush()
			waitForClient(r)
		}, "200ms", true},
		"a slow login": {slowLogin, http.NotFound, "100ms", true},
		"a refusal":    {token, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }, "5m", false},
	} {
		for _, command := range readingCommands {
			t.Run(name+"/"+command, func(t *testing.T) {
				t.Parallel()
				url, caFile := serveTLS(t, tc.respond)
				got := start(t, "fail", homeWith(t, url, caFile, tc.user), strings.Fields(command+" --wait="+tc.wait)...).wait(t)
				if strings.Contains(got.stderr, "--wait") != tc.timesOut {
					t.Errorf("exit %d, %s%s", got.code, got.stdout, got.stderr)
				}
			})
		}
	}
}

// withLogin runs a command whose credential plugin is the script, and returns how often that was started.
// The script closes its standard error, which would keep the test waiting after the command has ended.
func withLogin(t *testing.T, script, command string, respond http.HandlerFunc) (stderr string, starts int) {
	t.Helper()
	log := filepath.Join(t.TempDir(), "starts")
	user := &clientcmdapi.AuthInfo{Exec: &clientcmdapi.ExecConfig{
		APIVersion: "client.authentication.k8s.io/v1", InteractiveMode: clientcmdapi.NeverExecInteractiveMode,
		Command: "sh", Args: []string{"-c", `exec 2>&-; echo >>"$0"; ` + script, log},
	}}
	url, caFile := serveTLS(t, respond)
	got := start(t, "fail", homeWith(t, url, caFile, user), strings.Fields(command)...).wait(t)
	started, _ := os.ReadFile(log) // It is missing if the command has ended before the first start.
	return got.stdout + got.stderr, len(started)
}

func TestCredentialPluginCannotHoldUpACommand(t *testing.T) {
	t.Parallel()
	const startsOfKubectl = 5
	const credential = `echo '{"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": {"token": "t"}}'`
	for _, command := range append([]string{"undelete -n a a --restart"}, readingCommands...) {
		t.Run(command+"/it hangs", func(t *testing.T) {
			t.Parallel()
			// The plugin ends only when the test removes its file.
			output, _ := withLogin(t, `while [ -e "$0" ]; do sleep 1; done`, command+" --wait=300ms", http.NotFound)
			if !strings.Contains(output, "--wait") {
				t.Errorf("the command says: %s", output)
			}
		})
		t.Run(command+"/it fails", func(t *testing.T) {
			t.Parallel()
			output, starts := withLogin(t, "exit 7", command, http.NotFound)
			if starts > startsOfKubectl || !strings.Contains(output, "exit code 7") {
				t.Errorf("after %d starts, the command says: %s", starts, output)
			}
		})
		t.Run(command+"/its session is revoked", func(t *testing.T) {
			t.Parallel()
			output, starts := withLogin(t, `[ $(wc -c <"$0") = 1 ] && `+credential, command, func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(http.StatusUnauthorized)
			})
			if starts > startsOfKubectl || !strings.Contains(output, "provide credentials") {
				t.Errorf("after %d starts, the command says: %s", starts, output)
			}
		})
		t.Run(command+"/it takes seven seconds", func(t *testing.T) {
			t.Parallel()
			var isLoggedIn atomic.Bool
			output, starts := withLogin(t, "sleep 7; "+credential, command, func(w http.ResponseWriter, r *http.Request) {
				isLoggedIn.Store(r.Header.Get("Authorization") == "Bearer t")
				w.WriteHeader(http.StatusForbidden)
			})
			if !isLoggedIn.Load() || starts != 1 || strings.Contains(output, "deadline exceeded") {
				t.Errorf("after %d starts, the command says: %s", starts, output)
			}
		})
	}
}

// waitForClient returns when the client has given up. The server notices that only after it has read the body.
func waitForClient(r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	<-r.Context().Done()
}
