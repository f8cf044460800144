package e2e

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// environment is a sidecar.World with a sidecar that has certain rights, and methods that create objects.
type environment struct {
	*sidecar.World
	t       *testing.T
	sidecar *sidecar.Sidecar
	// start starts another sidecar with the same options, and env added.
	start func(env ...string) *sidecar.Sidecar
	// started has all sidecars that start has started.
	started []*sidecar.Sidecar
	// className is the class that defaultClass returns; "" before its first call.
	className string
	// explainKubeconfig is for the explain command; "" before its first run.
	explainKubeconfig string
}

// must returns a function that ends the test on an error and otherwise returns the value.
func must[T any](t *testing.T) func(T, error) T {
	t.Helper()
	return func(value T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

// cleanUp removes an object outside of the namespace when the test ends.
func (s *environment) cleanUp(remove func(context.Context) error) {
	s.t.Cleanup(func() { _ = remove(context.WithoutCancel(s.t.Context())) }) // Leftover objects do not affect other tests.
}

// waitForLog waits until the sidecar's log contains the text.
func (s *environment) waitForLog(text string) { s.sidecar.Says(s.t, text, await.Patience) }

// newWorld returns a World on the shared control plane, with the default configuration of the driver.
func newWorld(t *testing.T) *sidecar.World {
	t.Helper()
	return sidecar.NewWorld(t, cluster.Shared(t), memdriver.Config{})
}

// withDriver returns an environment without a sidecar.
func withDriver(t *testing.T, cfg memdriver.Config) *environment {
	t.Helper()
	return &environment{World: sidecar.NewWorld(t, cluster.Shared(t), cfg), t: t}
}

// newEnvironment starts a sidecar for the feature with these rights.
func newEnvironment(t *testing.T, p feature, r rights, args ...string) *environment {
	t.Helper()
	w := sidecar.NewWorld(t, cluster.Shared(t), p.driver)
	o := w.Options(append(slices.Clone(p.args), args...)...)
	o.Kubeconfig = createLimitedAccount(t, w, r)
	if p.env != nil {
		o.Env = append(o.Env, p.env(t, w)...)
	}
	s := &environment{World: w, t: t}
	s.start = func(env ...string) *sidecar.Sidecar {
		again := o
		again.Env = append(slices.Clone(o.Env), env...)
		started := sidecar.Start(t, again)
		s.started = append(s.started, started)
		return started
	}
	s.sidecar = s.start()
	return s
}

const controllerPod = "controller-5d8f7c6b9d-x2x7q"

// startInPod starts a sidecar that takes over at once from the one before it, and sends the names of claims.
func (s *environment) startInPod(args ...string) {
	s.t.Helper()
	s.sidecar = sidecar.Start(s.t, s.inOnePod(append([]string{"--extra-create-metadata", "--timeout=1m"}, args...)...))
}

// startLeader starts a sidecar that the commands can see by its leader lease.
func (s *environment) startLeader(pod string, args ...string) {
	s.t.Helper()
	o := s.Options(append(args, "--leader-election", "--leader-election-lease-duration=5m", "--leader-election-renew-deadline=4m",
		"--timeout=10m", "--shutdown-drain-timeout=1s", "--extra-create-metadata")...)
	o.Env = append(o.Env, "POD_NAME="+pod)
	s.sidecar = sidecar.Start(s.t, o)
}

// killIdle kills the sidecar when it has no records, which would delay deletions by minutes.
func (s *environment) killIdle() {
	s.t.Helper()
	await.Eventually(s.t, "the records are cleared", func(context.Context) (bool, error) { return s.countRecords() == 0, nil })
	s.sidecar.Kill()
}

const shortTimeout = 20 * time.Second

// stopCleanly sends SIGTERM and fails the test unless the sidecar exits with 0 within shortTimeout.
func stopCleanly(t *testing.T, process *sidecar.Sidecar) {
	t.Helper()
	process.Terminate()
	if code := process.Exits(t, shortTimeout); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
}

// interceptAPI returns a kubeconfig for a proxy of the API server. It forwards the requests that answer has not answered.
func interceptAPI(t *testing.T, kubeconfig string, answer func(http.ResponseWriter, *http.Request) (answered bool)) string {
	t.Helper()
	return apiproxy.Start(t, kubeconfig, apiproxy.Hooks{Request: answer})
}

func expect(t *testing.T, holds bool, want string, got ...any) {
	t.Helper()
	if !holds {
		t.Errorf("want %s, got %+v", want, got)
	}
}

// containerOptions returns the options with which a kubelet would start a container, but for its socket and port.
func (s *environment) containerOptions(pod *corev1.Pod, container int) sidecar.Options {
	s.t.Helper()
	c := pod.Spec.Containers[container]
	o := sidecar.Options{
		Kubeconfig: must[string](s.t)(s.Cluster.ServiceAccountKubeconfig(s.t.Context(), pod.Namespace, pod.Spec.ServiceAccountName)),
		Args:       slices.Concat(c.Args, []string{"--csi-address=" + s.Driver.Socket(), "--http-endpoint=127.0.0.1:0"}),
		Env:        []string{"POD_NAMESPACE=" + pod.Namespace}, // in place of the file of the service account
	}
	fields := map[string]string{"metadata.name": pod.Name, "metadata.namespace": pod.Namespace, "spec.nodeName": s.Namespace}
	for _, variable := range c.Env {
		if from := variable.ValueFrom; from != nil && from.FieldRef != nil {
			variable.Value = fields[from.FieldRef.FieldPath]
		}
		o.Env = append(o.Env, variable.Name+"="+variable.Value)
		for i, arg := range o.Args {
			o.Args[i] = strings.ReplaceAll(arg, "$("+variable.Name+")", variable.Value)
		}
	}
	return o
}
