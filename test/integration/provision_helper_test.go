package integration

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/cloneprotect"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/snapshotprotect"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// driverEnvironment is an environment with a running driver, for tests that restart the provisioner.
type driverEnvironment struct {
	*environment
	driver *memdriver.Driver
	// protectSources runs the controllers that release the sources of clones and restores in each process. They handle all
	// namespaces, so it is false in tests that have no sources or that count requests.
	protectSources bool
}

func newDriverEnvironment(t *testing.T, mem memdriver.Config, edit ...func(*fixture.ClassBuilder)) *driverEnvironment {
	t.Helper()
	s := newEnvironment(t, edit...)
	mem.Name = s.ns
	g := &driverEnvironment{environment: s, driver: memdriver.Serve(t, mem)}
	t.Cleanup(func() {
		if !t.Failed() {
			return
		}
		for _, call := range g.driver.Calls("CreateVolume", "DeleteVolume") {
			t.Log(call)
		}
	})
	return g
}

// provisionerProcess has what one csi-provisioner process has: clients, caches, a connection to the driver, and controllers.
type provisionerProcess struct {
	*driverEnvironment
	registry      *prometheus.Registry
	caches        *cluster.Informers
	requests      requestLog
	killed        atomic.Bool
	mu            sync.Mutex
	fault         func(*http.Request) *http.Response // returns a response in place of the API server's, or nil
	afterResponse func(*http.Request, *http.Response)

	stop, cancel context.CancelFunc
	controllers  sync.WaitGroup
	background   sync.WaitGroup
}

// startProcess starts a process with admin rights and a short backoff.
func (g *driverEnvironment) startProcess(edit ...func(*kit.Setup)) *provisionerProcess {
	g.Helper()
	return g.startProcessAs(controlplane.Shared(g.T).Config(), edit...)
}

func (g *driverEnvironment) startProcessAs(config *rest.Config, edit ...func(*kit.Setup)) *provisionerProcess {
	g.Helper()
	l := &provisionerProcess{driverEnvironment: g, registry: prometheus.NewRegistry()}
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return l.intercept(l.requests.record(next)) })
	unlimited := cluster.Limits{QPS: -1}
	c, err := cluster.NewClients(config, cluster.ClientConfig{Version: "test", Provisioning: unlimited, Capacity: unlimited})
	if err != nil {
		g.Fatal(err)
	}
	l.caches, err = cluster.NewInformers(cluster.InformersConfig{Client: c.Core, Driver: g.ns, Attachments: true, Grants: c.Grants})
	if err != nil {
		g.Fatal(err)
	}
	work, killing := context.WithCancel(context.WithoutCancel(g.Context()))
	stop, stopping := context.WithCancel(work)
	l.stop, l.cancel = stopping, killing
	g.Cleanup(l.kill)
	l.background.Go(func() { l.caches.Run(work) })
	d, err := driver.Connect(work, driver.Config{Address: g.driver.Socket(), Timeout: driverTimeout})
	if err != nil {
		g.Fatal(err)
	}
	context.AfterFunc(work, d.Close)
	if err := l.caches.WaitForSync(g.Context()); err != nil {
		g.Fatal(err)
	}
	l.background.Go(func() { l.caches.CatchUp(work) })
	cfg := kit.Setup{
		Client: c.Core, Snapshots: c.Snapshot, Cache: l.caches,
		Driver: d, Recorder: g.events.Recorder(events.Component(g.ns, "test")),
		Registerer: l.registry, VACEnabled: func() bool { return true },
		Settings: provisioning.Settings{
			Driver: g.ns, Identity: "1-1-" + g.ns, VolumeNamePrefix: "pvc", VolumeNameUUIDLength: -1, PreventModeConversion: true, CrossNamespace: true,
			Capabilities: provisioning.Capabilities{ControllerService: true, CreateDeleteVolume: true, Clone: true, Snapshot: true, Modify: true, PublishUnpublish: true},
		},
		CreateWorkers: 10, DeleteWorkers: 10, RetryStart: 20 * time.Millisecond, RetryMax: 200 * time.Millisecond, Timeout: time.Second,
		Operations: operationsConfig(g.ns, "", c),
	}
	for _, change := range edit {
		change(&cfg)
	}
	controller, err := newVolumeControllers(cfg, l.caches)
	if err != nil {
		g.Fatal(err)
	}
	l.run(stop, work, controller.Run)
	if g.protectSources {
		l.runSourceProtection(stop, work, c, controller)
	}
	return l
}

// runSourceProtection runs the controllers that release sources.
func (l *provisionerProcess) runSourceProtection(stop, work context.Context, c *cluster.Clients, creates *volumeControllers) {
	l.Helper()
	clones, errClones := cloneprotect.New(cloneprotect.Config{
		Claims: l.caches, Client: c.Core, Outstanding: creates, Grants: l.caches.Grants, Threads: 1,
		Driver: l.ns, PV: l.caches.PV,
		RetryStart: 20 * time.Millisecond, RetryMax: time.Hour, // orphaned operations hold their source throughout a test
	})
	snapshots, errSnapshots := snapshotprotect.New(snapshotprotect.Config{
		Claims: l.caches, Client: c.Core, Snapshots: c.Snapshot, Discovery: c.Core.Discovery(), Driver: l.ns, Grants: l.caches.Grants,
		Interval: 100 * time.Millisecond,
	})
	if err := errors.Join(errClones, errSnapshots); err != nil {
		l.Fatal(err)
	}
	l.run(stop, work, clones.Run)
	l.run(stop, work, snapshots.Run)
}

func (l *provisionerProcess) run(stop, work context.Context, run func(stop, work context.Context) error) {
	l.controllers.Go(func() {
		if err := run(stop, work); err != nil && !l.killed.Load() {
			l.Error(err)
		}
	})
}

// intercept injects faults and fails all requests of a killed process.
func (l *provisionerProcess) intercept(next http.RoundTripper) http.RoundTripper {
	return roundTripper(func(r *http.Request) (*http.Response, error) {
		l.mu.Lock()
		fault, after := l.fault, l.afterResponse
		l.mu.Unlock()
		if l.killed.Load() {
			return nil, errors.New("the process was killed")
		}
		if fault != nil {
			if response := fault(r); response != nil {
				return response, nil
			}
		}
		response, err := next.RoundTrip(r)
		if err == nil && after != nil {
			after(r, response)
		}
		return response, err
	})
}

// setFault makes requests that match fail with this status; a nil match removes the fault.
func (l *provisionerProcess) setFault(code int, reason metav1.StatusReason, match func(*http.Request) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fault = func(r *http.Request) *http.Response {
		if match == nil || !match(r) {
			return nil
		}
		response := httptest.NewRecorder()
		apiproxy.Fail(response, code, reason)
		return response.Result()
	}
}

// onResponse sets a function that is called with each response.
func (l *provisionerProcess) onResponse(after func(*http.Request, *http.Response)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.afterResponse = after
}

// isRequest returns a function that matches requests with the method for one object, or for the collection, of the resource.
func isRequest(method, resource string) func(*http.Request) bool {
	return func(r *http.Request) bool {
		return r.Method == method && (path.Base(r.URL.Path) == resource || path.Base(path.Dir(r.URL.Path)) == resource)
	}
}

// kill ends the process as SIGKILL does. It may be called more than once.
func (l *provisionerProcess) kill() {
	l.killed.Store(true)
	l.cancel()
	l.controllers.Wait()
	l.background.Wait()
}

// terminate ends the process as SIGTERM does. It ends the test after waitTimeout.
func (l *provisionerProcess) terminate() {
	l.Helper()
	l.stop()
	done := make(chan struct{})
	go func() { l.controllers.Wait(); close(done) }()
	select {
	case <-done:
	case <-time.After(waitTimeout):
		l.Fatalf("the stop takes longer than %s", waitTimeout)
	}
	l.kill()
}

// metric returns the sum of a metric over its labels.
func (l *provisionerProcess) metric(metric string) float64 {
	return metricSum(l.T, &instance{registry: l.registry}, metric)
}

// waitStarted waits until n calls of the method have started, and returns them.
func (g *driverEnvironment) waitStarted(method string, n int) []memdriver.Call {
	g.Helper()
	return g.waitCalls(g.driver.WaitStarted, method, n)
}

// waitEnded waits until n calls of the method have ended, and returns them.
func (g *driverEnvironment) waitEnded(method string, n int) []memdriver.Call {
	g.Helper()
	return g.waitCalls(g.driver.WaitEnded, method, n)
}

func (g *driverEnvironment) waitCalls(wait func(context.Context, string, int) ([]memdriver.Call, error), method string, n int) []memdriver.Call {
	g.Helper()
	ctx, cancel := context.WithTimeout(g.Context(), waitTimeout)
	defer cancel()
	calls, err := wait(ctx, method, n)
	if err != nil {
		g.Fatal(err)
	}
	return calls
}

// countCreates and countDeletes return the number of calls so far.
func (g *driverEnvironment) countCreates() int { return len(g.driver.Calls("CreateVolume")) }
func (g *driverEnvironment) countDeletes() int { return len(g.driver.Calls("DeleteVolume")) }

// assignedClaim returns a claim that has the annotations of kube-controller-manager already, so that tests need not wait for them and
// it does not write the claim.
func (g *driverEnvironment) assignedClaim(name string) *fixture.ClaimBuilder {
	return g.claim(name).For(g.ns).Annotation(wellknown.AnnBetaStorageProvisioner, g.ns)
}

// processes numbers the processes, for unique identities.
var processes atomic.Int64

// operationsConfig returns the configuration of operation leases for a new process of the driver ns in the namespace ns. node is
// set in node deployment.
func operationsConfig(ns, node string, c *cluster.Clients) *operations.Config {
	return &operations.Config{
		Leases:    c.Lease.CoordinationV1().Leases(ns),
		LeaseName: election.LeaseName(ns), Driver: ns, Node: node, Identity: fmt.Sprint("process-", processes.Add(1)), Exclusive: true,
		SamePod: func(string) bool { return true },
	}
}

// hasOperation reports whether an operation for the claim is recorded in a Lease.
func (g *driverEnvironment) hasOperation(name string) bool {
	g.Helper()
	return g.operationLease(name) != nil
}

// operationLease returns the Lease with the operation for the claim; nil for none.
func (g *driverEnvironment) operationLease(name string) *coordinationv1.Lease {
	g.Helper()
	records, err := operations.Reader{}.List(g.Context(), *operationsConfig(g.ns, "", g.clients))
	if err != nil {
		g.Fatal(err)
	}
	for _, record := range records {
		if record.Err != nil {
			g.Fatalf("Lease %s: %v", record.Lease.Name, record.Err)
		}
		if record.Operation.Claim.Name == name {
			return record.Lease
		}
	}
	return nil
}

// waitEmpty waits until there are no claims, volumes and PersistentVolumes.
func (g *driverEnvironment) waitEmpty() {
	g.Helper()
	var left string
	defer func() {
		if g.Failed() {
			g.Log("left: " + left)
		}
	}()
	await.Until(g.T, "everything is deleted", func() bool {
		claims, err := g.clients.Core.CoreV1().PersistentVolumeClaims(g.ns).List(g.Context(), metav1.ListOptions{})
		if err != nil {
			g.Fatal(err)
		}
		var names []string
		for _, claim := range claims.Items {
			names = append(names, claim.Name+" "+strings.Join(claim.Finalizers, ","))
		}
		pvs := g.pvNames()
		left = strings.Join(names, " ") + "; PersistentVolumes " + strings.Join(pvs, " ")
		return len(claims.Items)+len(pvs)+len(g.driver.Volumes()) == 0
	})
}

// pvNames returns the names of the driver's PersistentVolumes.
func (g *driverEnvironment) pvNames() []string {
	g.Helper()
	list, err := g.clients.Core.CoreV1().PersistentVolumes().List(g.Context(), metav1.ListOptions{})
	if err != nil {
		g.Fatal(err)
	}
	var names []string
	for _, pv := range list.Items {
		if pv.Spec.CSI != nil && pv.Spec.CSI.Driver == g.ns {
			names = append(names, pv.Name)
		}
	}
	return names
}

func (g *driverEnvironment) createPV(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
	g.Helper()
	controlplane.Shared(g.T).CleanUpPVs(g.T, pv.Name)
	return controlplane.Create(g.T, g.clients.Core.CoreV1().PersistentVolumes().Create, pv)
}

func (g *driverEnvironment) deletePV(name string) {
	g.Helper()
	if err := g.clients.Core.CoreV1().PersistentVolumes().Delete(g.Context(), name, metav1.DeleteOptions{}); err != nil {
		g.Fatal(err)
	}
}
