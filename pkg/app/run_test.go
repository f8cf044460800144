package app

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	k8stesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
)

// electing returns options with leader election whose retries take longer than any test.
func electing(socket string) *options.Options {
	o := options.New(options.Environment{PodName: "me", PodNamespace: "ns"})
	o.Connection.CSIAddress, o.Work.Timeout = socket, time.Minute
	e := &o.Election
	e.Enabled, e.LeaseDuration, e.RenewDeadline, e.RetryPeriod = true, 3*time.Hour, 2*time.Hour, time.Hour
	return o
}

// testComponents returns what the tests of the wiring need, with an API server that only keeps leases.
func testComponents(t *testing.T, o *options.Options, leases *fake.Clientset) (*sidecar, *builder) {
	t.Helper()
	s := &sidecar{options: o, clients: &cluster.Clients{Lease: leases, Operations: leases}, events: events.NewWriter(t.Context(), leases)}
	d, err := driver.Connect(t.Context(), s.driverConfig())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	var supervising sync.WaitGroup
	supervising.Go(func() { _ = d.Supervise(ctx) })
	t.Cleanup(func() { cancel(); supervising.Wait(); d.Close() })
	return s, &builder{sidecar: s, driver: d, settings: provisioning.Settings{Driver: d.Identity().Name}, holder: holderOf(t)}
}

// holderOf returns a holder of the test's own.
func holderOf(t *testing.T) election.Holder {
	t.Helper()
	holder, err := election.NewHolder(memdriver.DefaultName, "me", t.Name()+time.Now().String())
	if err != nil {
		t.Log(err) // as on systems without process locks
	}
	return holder
}

// open reports whether a gate lets work through now.
func open(gate func(context.Context) error) bool {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
	defer cancel()
	return gate(ctx) == nil
}

// lead runs a leader until the test ends and returns a channel that is closed when it leads.
func lead(t *testing.T, leader *election.Leader) <-chan struct{} {
	t.Helper()
	leads := make(chan struct{})
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	var running sync.WaitGroup
	running.Go(func() {
		if err := leader.Run(ctx, func(stop, _ context.Context) error { close(leads); <-stop.Done(); return nil }); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() { cancel(); running.Wait() })
	return leads
}

func newLeader(t *testing.T, cfg election.Config) *election.Leader {
	t.Helper()
	leader, err := election.NewLeader(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return leader
}

// versions counts the versions of the leases: the API server of these tests does not.
var versions atomic.Int64

// heldBy returns a new version of the lease of memdriver with a holder, "" for none.
func heldBy(holder string) *coordinationv1.Lease {
	seconds, now := int32(3*3600), metav1.NowMicro()
	return &coordinationv1.Lease{
		Namespace: "ns", Name: election.LeaseName(memdriver.DefaultName), ResourceVersion: fmt.Sprint(versions.Add(1)),
		Spec: coordinationv1.LeaseSpec{HolderIdentity: &holder, LeaseDurationSeconds: &seconds, RenewTime: &now, AcquireTime: &now},
	}
}

// A standby whose driver is away does not take the lease when it is released, and takes it as soon as the driver is back.
func TestAStandbyContendsOnlyWithItsDriver(t *testing.T) {
	t.Parallel()
	mem, server := memdriver.Serve(t, memdriver.Config{}), fake.NewClientset(heldBy("other"))
	_, r := testComponents(t, electing(mem.Socket()), server)
	leader := newLeader(t, r.leaderConfig())
	leads := lead(t, leader)
	asked := func(verb string) bool {
		return slices.ContainsFunc(server.Actions(), func(a k8stesting.Action) bool { return a.Matches(verb, "leases") })
	}
	await.Until(t, "the lease is read and watched", func() bool { return asked("get") && asked("watch") })
	mem.Stop()
	await.Until(t, "the loss is noticed", func() bool { return !open(r.driver.Gate) })
	if _, err := server.CoordinationV1().Leases("ns").Update(t.Context(), heldBy(""), metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	select {
	case <-leads:
		t.Error("it leads without its driver")
	case <-time.After(300 * time.Millisecond):
	}
	if err := mem.Start(); err != nil {
		t.Fatal(err)
	}
	select {
	case <-leads:
	case <-time.After(time.Minute):
		t.Error("it does not contend when its driver is back")
	}
}

// Only a leader calls its driver, and gives it up so that another replica can lead.
func TestOnlyALeaderCallsAndGivesUpItsDriver(t *testing.T) {
	t.Parallel()
	mem := memdriver.Serve(t, memdriver.Config{})
	for holder, want := range map[string]bool{"other": false, "": true} {
		s, r := testComponents(t, electing(mem.Socket()), fake.NewClientset(heldBy(holder)))
		cfg := s.driverConfig()
		if cfg.MayGiveUp() || cfg.MayCall() == nil {
			t.Error("it may give up or call its driver before the election has begun")
		}
		leader := newLeader(t, r.leaderConfig())
		leads := lead(t, leader)
		s.leader.Store(leader)
		if want {
			<-leads
		}
		if got := cfg.MayGiveUp(); got != want {
			t.Errorf("it may give up: %v, while %q holds the lease, want %v", got, holder, want)
		}
		if got := open(cfg.AwaitCall); got != want {
			t.Errorf("a call goes ahead: %v, while %q holds the lease, want %v", got, holder, want)
		}
		if err := cfg.MayCall(); (err == nil) != want {
			t.Errorf("it may not call: %v, while %q holds the lease, want nil: %v", err, holder, want)
		}
	}
	without := electing(mem.Socket())
	without.Election.Enabled = false
	if cfg := (&sidecar{options: without}).driverConfig(); cfg.AwayLimit != 0 {
		t.Errorf("limit %s without leader election, want none", cfg.AwayLimit)
	}
}

// After a rollback, external-provisioner may have served the PVC of a leftover record, which must
// then not delete its volume.
func TestOperationsLearnOfAForeignLeader(t *testing.T) {
	t.Parallel()
	mem := memdriver.Serve(t, memdriver.Config{})
	for name, tc := range map[string]struct {
		leases []runtime.Object
		want   bool
	}{
		"another program has released the lease": {leases: []runtime.Object{heldBy("")}, want: true},
		"nobody has held the lease":              {want: false},
	} {
		s, b := testComponents(t, electing(mem.Socket()), fake.NewClientset(tc.leases...))
		cfg := b.operationsConfig() // As in the sidecar, this comes before the election.
		s.leader.Store(newLeader(t, b.leaderConfig()))
		<-lead(t, s.leader.Load())

		if got := cfg.ForeignLeaderSince(time.Now().Add(-time.Minute)); got != tc.want {
			t.Errorf("%s: got %t, want %t", name, got, tc.want)
		}
	}
}

// A process of another pod may still be running, so its Leases must expire first.
func TestLeasesOfAnotherPodAreNotTakenOverEarly(t *testing.T) {
	t.Parallel()
	mem := memdriver.Serve(t, memdriver.Config{})
	_, b := testComponents(t, electing(mem.Socket()), fake.NewClientset())
	const other = "other_0123456789abcdef"
	if b.operationsConfig().SamePod(other) {
		t.Error("it takes over the operations")
	}
	if b.leaderConfig().Replaces(other) {
		t.Error("it takes over the leader lease")
	}
}

// A standby waits no longer for a leader without a driver than for one that has crashed.
func TestALeaderWaitsForItsDriverAsLongAsItsLease(t *testing.T) {
	t.Parallel()
	for lease, want := range map[time.Duration]time.Duration{4: 4, 15: 15, 137: 30} {
		o := electing("/csi.sock")
		o.Election.LeaseDuration = lease * time.Second
		if got := (&sidecar{options: o}).driverConfig().AwayLimit; got != want*time.Second {
			t.Errorf("with a lease of %s the limit is %s, want %s", o.Election.LeaseDuration, got, want*time.Second)
		}
	}
}

// No key is begun while the driver is away, nor by a leader that cannot renew the lease.
func TestGateOfTheControllers(t *testing.T) {
	t.Parallel()
	mem := memdriver.Serve(t, memdriver.Config{})
	_, r := testComponents(t, electing(mem.Socket()), fake.NewClientset(heldBy("")))
	if !open(r.gate) {
		t.Error("shut without leader election")
	}
	r.leader.Store(newLeader(t, r.leaderConfig()))
	if open(r.gate) {
		t.Error("open although the lease was not renewed")
	}
	<-lead(t, r.leader.Load())
	if !open(r.gate) {
		t.Error("shut while it leads")
	}
	mem.Stop()
	await.Until(t, "shut while the driver is away", func() bool { return !open(r.gate) })
}

// get returns the answer to a request to the diagnostics server.
func get(t *testing.T, address, path string) string {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%d %s", response.StatusCode, body)
}

// A lease that may not be used makes the process not ready.
func TestReadinessOfTheLease(t *testing.T) {
	t.Parallel()
	mem, server := memdriver.Serve(t, memdriver.Config{}), fake.NewClientset()
	server.PrependReactor("get", "leases", func(k8stesting.Action) (bool, runtime.Object, error) {
		return true, nil, apierrors.NewForbidden(coordinationv1.Resource("leases"), "x", errors.New("no right"))
	})
	cfg := electing(mem.Socket())
	cfg.HTTP.Address = "127.0.0.1:0"
	s, r := testComponents(t, cfg, server)
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(t.Context()))
	group, ctx := process.NewGroup(ctx)
	s.group = group
	defer func() {
		cancel(process.ErrSignal)
		if err := group.Wait(); err != nil {
			t.Error(err)
		}
	}()
	if err := s.startHTTP(ctx); err != nil {
		t.Fatal(err)
	}
	if got := get(t, s.http.Addr(), "/readyz"); strings.Contains(got, "lease") {
		t.Errorf("readyz %q before the election", got)
	}
	leader, err := r.newLeader()
	if err != nil {
		t.Fatal(err)
	}
	r.runAsLeader(ctx, leader, nil)
	await.Until(t, "not ready because of the lease", func() bool {
		got := get(t, s.http.Addr(), "/readyz")
		return strings.HasPrefix(got, "503") && strings.Contains(got, "not ready: lease: leader lease ns/mem-csi-example-com") && strings.Contains(got, "no right")
	})
	if s.leader.Load() == nil {
		t.Error("the controllers' gate and the driver's limit do not know the leader")
	}
}

// A process is not ready before it has its driver, nor while the driver is away.
func TestReadinessOfTheDriver(t *testing.T) {
	t.Parallel()
	mem := memdriver.Serve(t, memdriver.Config{})
	mem.Stop()
	p := start(t, "run", nil, "--master=http://127.0.0.1:9", "--csi-address="+mem.Socket(), "--http-endpoint=127.0.0.1:0")
	p.waitFor(t, "Serving HTTP")
	address := regexp.MustCompile(`"Serving HTTP" address="([^"]+)"`).FindStringSubmatch(p.said())[1]
	if got := get(t, address, "/readyz"); !strings.HasPrefix(got, "503") || !strings.Contains(got, "not ready: driver: not connected yet") {
		t.Errorf("readyz %q, want the driver in it", got)
	}
	for range 2 {
		if err := mem.Start(); err != nil {
			t.Fatal(err)
		}
		await.Until(t, "the driver is ready", func() bool {
			got := get(t, address, "/readyz")
			return strings.Contains(got, "not ready: caches") && !strings.Contains(got, "driver:")
		})
		mem.Stop()
		await.Until(t, "the driver is away", func() bool {
			return strings.Contains(get(t, address, "/readyz"), "not ready: driver: the driver is not connected")
		})
	}
}

// A driver that comes back with another topology of its node ends the process; a restart asks anew.
func TestAnotherTopologyOfTheNodeEndsTheProcess(t *testing.T) {
	t.Parallel()
	mem := memdriver.Serve(t, memdriver.Config{Topology: map[string]string{"zone": "a"}})
	p := start(t, "run", []string{"NODE_NAME=n"}, "--master=http://127.0.0.1:9", "--csi-address="+mem.Socket(), "--node-deployment")
	p.waitFor(t, "Serving one node")
	mem.Stop()
	mem.Change(func(c *memdriver.Config) { c.Topology = map[string]string{"zone": "b"} })
	if err := mem.Start(); err != nil {
		t.Fatal(err)
	}
	got := p.wait(t)
	if want := "came back changed: the topology of its node was map[zone:a] and is map[zone:b]"; got.code != 1 || !strings.Contains(got.lastWords, want) {
		t.Errorf("exit %d, termination message %q, want 1 and %q", got.code, got.lastWords, want)
	}
}

// The lease of the clean-up is another one than the leader's, for all instances the same, and its contenders spread.
func TestLeaseOfTheCleanUp(t *testing.T) {
	t.Parallel()
	mem := memdriver.Serve(t, memdriver.Config{})
	cfg := electing(mem.Socket())
	cfg.Election.Labels = map[string]string{"a": "b"}
	_, r := testComponents(t, cfg, fake.NewClientset())
	got, leader := r.cleanupLease(), r.leaderConfig()
	if name := election.LeaseName(got.Lock); name != "mem-csi-example-com-cleanup" || got.Namespace != "ns" || got.Identity != r.holder.Identity() || got.Labels["a"] != "b" {
		t.Errorf("lease %s/%s of %s with labels %v, want ns/mem-csi-example-com-cleanup of this process with a=b", got.Namespace, name, got.Identity, got.Labels)
	}
	if got.Spread < 10*time.Second || got.Gate != nil {
		t.Errorf("spread %s, gate %v, want some seconds, and no gate: it asks the driver nothing", got.Spread, got.Gate != nil)
	}
	if leader.Lock != memdriver.DefaultName || leader.Spread != 0 {
		t.Errorf("leader lease for %s with a spread of %s, want none: its failover must be fast", leader.Lock, leader.Spread)
	}
	newLeader(t, got)
}

// runs is a controller.
type runs func(stop, work context.Context) error

func (r runs) Run(stop, work context.Context) error { return r(stop, work) }

// A controller that panics or fails stops the others in order: they finish what is at hand.
func TestAControllerThatEndsStopsTheOthers(t *testing.T) {
	t.Parallel()
	failure := errors.New("no such watch")
	for name, bad := range map[string]runs{
		"by a panic":  func(_, _ context.Context) error { panic("a controller") },
		"by an error": func(_, _ context.Context) error { return failure },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				finished := false
				good := runs(func(stop, work context.Context) error {
					<-stop.Done()
					finished = work.Err() == nil
					return nil
				})
				done := runs(func(_, _ context.Context) error { return nil }) // has no more to do
				err := controllers{done, good, bad}.Run(t.Context(), t.Context())
				_, panicked := errors.AsType[*loop.PanicError](err)
				if !finished || (!panicked && !errors.Is(err, failure)) {
					t.Errorf("finished: %v, error %v; want the work finished and the reason", finished, err)
				}
			})
		})
	}
}
