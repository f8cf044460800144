package app

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	clientfeatures "k8s.io/client-go/features"
	clientfeaturestesting "k8s.io/client-go/features/testing"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
)

// The server listens on a real socket, so this test runs in real time.
func TestHTTPServerHasAllMetrics(t *testing.T) {
	for flag, pprof := range map[string]string{"--http-endpoint": "true", "--metrics-address": "false"} {
		t.Run(flag, func(t *testing.T) {
			s := inMode("elected with capacity").with(flag, "127.0.0.1:0").with("--metrics-path", "/numbers").with("--enable-pprof", pprof)
			address := newSimulation(t, s).run().http.Addr()
			await.Until(t, "the sidecar is ready", func() bool { return strings.HasPrefix(get(t, address, "/readyz"), "200") })

			loop.CountPanic("test")
			page := get(t, address, "/numbers")
			for part, metric := range map[string]string{
				"the election": "leader_election_master_status",
				"the driver":   "driver_connected",
				"the panics":   "controller_panics_recovered_total",
				"provisioning": "controller_unanswered_creates",
				"capacity":     "csistoragecapacities_desired_goal",
			} {
				if !strings.Contains(page, metric) {
					t.Errorf("the metrics of %s are missing: there is no %s", part, metric)
				}
			}
			if got := strings.HasPrefix(get(t, address, "/debug/pprof/"), "200"); fmt.Sprint(got) != pprof {
				t.Errorf("profiles are served: %t, want %s", got, pprof)
			}
		})
	}
}

// The Lease is named after the driver, so until then the series has an empty name.
func TestElectionHasAMetricBeforeTheDriverConnects(t *testing.T) {
	t.Parallel()
	const unnamed = `leader_election_master_status{name=""} 0`
	api := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(api.Close)
	mem := memdriver.Serve(t, memdriver.Config{})
	mem.Stop()

	env := []string{"PLANTED_FAULT=" + os.Getenv("PLANTED_FAULT")} // The child inherits nothing from make test-planted.
	p := start(t, "run", env, "--master="+api.URL, "--csi-address="+mem.Socket(), "--http-endpoint=127.0.0.1:0", "--leader-election")
	p.waitFor(t, "Serving HTTP")
	p.waitFor(t, "Waiting for the CSI driver")
	address := regexp.MustCompile(`"Serving HTTP" address="([^"]+)"`).FindStringSubmatch(p.said())[1]
	if !strings.Contains(get(t, address, "/metrics"), unnamed) {
		t.Errorf("the metrics lack %s", unnamed)
	}

	requireNoError(t, mem.Start())
	await.Until(t, "the series without a name is gone", func() bool { return !strings.Contains(get(t, address, "/metrics"), unnamed) })
}

// A simulation replaces the kubeconfig, so this test builds the real clients. They send no requests.
func TestKubeconfigReachesTheClients(t *testing.T) {
	t.Parallel()
	kubeconfig := func(namespace string) string {
		file := filepath.Join(t.TempDir(), "kubeconfig")
		requireNoError(t, clientcmd.WriteToFile(clientcmdapi.Config{
			Clusters:       map[string]*clientcmdapi.Cluster{"c": {Server: "https://" + namespace + ".invalid"}},
			AuthInfos:      map[string]*clientcmdapi.AuthInfo{"u": {Impersonate: "system:serviceaccount:" + namespace + ":csi"}},
			Contexts:       map[string]*clientcmdapi.Context{"x": {Cluster: "c", AuthInfo: "u"}},
			CurrentContext: "x",
		}, file))
		return file
	}
	withFlag := inMode("central").without("KUBECONFIG").with("--kubeconfig", kubeconfig("storage"))

	for name, tc := range map[string]struct {
		setup setup
		host  string
		// paced is for an account in kube-system, whose Leases compete with those of the control plane.
		paced bool
	}{
		"--kubeconfig": {setup: withFlag, host: "storage.invalid"},
		"--master":     {setup: withFlag.with("--master", "https://master.invalid"), host: "master.invalid"},
		"KUBECONFIG":   {setup: withFlag.with("KUBECONFIG", kubeconfig("kube-system")), host: "kube-system.invalid", paced: true},
	} {
		group, ctx := process.NewGroup(klog.NewContext(t.Context(), klog.Logger{}))
		t.Cleanup(func() { _ = group.Wait() }) // It ends with the test's context.
		s, err := newSidecar(ctx, tc.setup.options(t).internal(), group)
		requireNoError(t, err)

		if got := s.clients.Core.CoreV1().RESTClient().Get().URL().Host; got != tc.host {
			t.Errorf("%s: the server is %s, want %s", name, got, tc.host)
		}
		b := &builder{sidecar: s, holder: simulatedHolder{}}
		if got := b.operationsConfig().SharesElectionPriority; got != tc.paced {
			t.Errorf("%s: the writes of operation Leases are paced: %t, want %t", name, got, tc.paced)
		}
	}
}

// http2ConfigOfNode returns the settings of the connection that the sidecar of a node gets.
func http2ConfigOfNode(t *testing.T) *http.HTTP2Config {
	t.Helper()
	var transport http.RoundTripper
	config := &rest.Config{Host: "https://simulation.invalid"}
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		transport = next
		return next
	})
	_, err := inMode("node").options(t).internal().Clients(config)
	requireNoError(t, err)

	for {
		wrapper, isWrapper := transport.(utilnet.RoundTripperWrapper)
		if !isWrapper {
			break
		}
		transport = wrapper.WrappedRoundTripper()
	}
	return transport.(*http.Transport).HTTP2
}

func TestPingsReachTheTransport(t *testing.T) {
	t.Parallel()
	want := &http.HTTP2Config{SendPingTimeout: 51 * time.Second, PingTimeout: 52 * time.Second}
	if diff := cmp.Diff(want, http2ConfigOfNode(t)); diff != "" {
		t.Errorf("pings (-want +got):\n%s", diff)
	}
}

func TestHeapLimitReachesTheTransport(t *testing.T) { //nolint:paralleltest // It changes the limit of the process.
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(heapLimit(32 << 20)))
	if buffer := http2ConfigOfNode(t).MaxReceiveBufferPerStream; buffer == 0 || buffer > 1<<20 {
		t.Errorf("a stream's buffer is set to %d bytes in a container of 32Mi", buffer)
	}
}

// A simulation also replaces the holder.
func TestHolderIsNamedAfterThePod(t *testing.T) {
	t.Parallel()
	for want, env := range map[string]options.Environment{
		"variable": {PodName: "variable", AccountPod: process.Pod{Name: "token"}, Hostname: "host"},
		"token":    {AccountPod: process.Pod{Name: "token"}, Hostname: "host"},
		"host":     {Hostname: "host"},
	} {
		if holder, _ := options.New(env).Holder("named.example.com"); holder.Pod() != want {
			t.Errorf("the pod is %q, want %q", holder.Pod(), want)
		}
	}
}

func TestProcessLockBelongsToOneDriverInOnePod(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("only Linux has process locks")
	}
	unique := time.Now().String()
	inPod := func(uid string) *options.Options {
		o := electing(memdriver.Serve(t, memdriver.Config{}).Socket())
		o.Environment.AccountPod.UID = uid
		return o
	}
	s, b := testComponents(t, inPod(unique), fake.NewClientset())
	s.newHolder(t.Context(), b.driver)

	for _, tc := range []struct {
		driver, uid string
		isFree      bool
	}{
		{memdriver.DefaultName, unique, false},
		{"other.example.com", unique, true},
		{memdriver.DefaultName, unique + " other", true},
	} {
		if _, err := inPod(tc.uid).Holder(tc.driver); (err == nil) != tc.isFree {
			t.Errorf("%+v: the error is %v", tc, err)
		}
	}
}

func TestRuntimeFollowsTheOptions(t *testing.T) {
	defer func(rate int) { runtime.MemProfileRate = rate }(runtime.MemProfileRate)
	defer debug.SetGCPercent(debug.SetGCPercent(100))
	const before = 123
	const concurrentDecoding = clientfeatures.WatchListClientConcurrentDecoding

	for _, isChosen := range []bool{true, false} {
		o := options.New(options.Environment{GOMAXPROCS: "1", GOMEMLIMIT: "1GiB", GOGC: when(isChosen, "123")})
		o.Environment.ConcurrentDecoding = when(isChosen, "true")
		o.HTTP.Pprof = isChosen
		runtime.MemProfileRate = before
		debug.SetGCPercent(before)
		clientfeaturestesting.SetFeatureDuringTest(t, concurrentDecoding, true)
		setUpRuntime(klog.Logger{}, o)

		if keeps := runtime.MemProfileRate == before; keeps != isChosen {
			t.Errorf("with --enable-pprof=%t, the heap is profiled: %t", isChosen, keeps)
		}
		if keeps := debug.SetGCPercent(100) == before; keeps != isChosen {
			t.Errorf("with GOGC=%s, the percentage stays: %t", o.Environment.GOGC, keeps)
		}
		if keeps := clientfeatures.FeatureGates().Enabled(concurrentDecoding); keeps != isChosen {
			t.Errorf("with the value %q, concurrent decoding stays on: %t", o.Environment.ConcurrentDecoding, keeps)
		}
	}
}

// Main changes global variables, so the test repeats itself in a child process.
func TestPanicInClientGoIsCountedAndSurvived(t *testing.T) {
	t.Parallel()
	const inChild = "CSI_PROVISIONER_TEST_PANIC"
	if os.Getenv(inChild) == "" {
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), inChild+"=1")
		if output, err := child.CombinedOutput(); err != nil {
			t.Errorf("the process has ended with %v:\n%s", err, output)
		}
		return
	}

	os.Args = []string{"csi-provisioner", "--version"}
	Main(simulatedVersion)
	func() {
		defer utilruntime.HandleCrash()
		panic("a bug in an event handler")
	}()

	registry := prometheus.NewRegistry()
	registry.MustRegister(loop.Panics())
	families, err := registry.Gather()
	requireNoError(t, err)
	if !strings.Contains(fmt.Sprint(families), "client-go") {
		t.Errorf("the panic isn't counted: %v", families)
	}
}
