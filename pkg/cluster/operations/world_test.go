package operations

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/prometheus/client_golang/prometheus"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2/ktesting"

	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

const testDriver = "csi.example.com"

// operation returns a small operation for a claim.
func operation(uid string) Operation {
	name := "pvc-" + uid
	return Operation{
		Driver: testDriver, VolumeName: name,
		Claim:   Object{Namespace: "team", Name: "claim-" + uid, UID: types.UID(uid)},
		Class:   Object{Name: "fast", UID: "class-uid"},
		Request: &csi.CreateVolumeRequest{Name: name, Parameters: map[string]string{"tier": "gold"}},
		Secrets: volume.SecretRefs{Provisioner: &corev1.SecretReference{Namespace: "storage", Name: "key"}},
		PersistentVolume: PersistentVolume{
			Provisioner: testDriver, AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
		},
	}
}

// process is a process with a Store. It records the calls of the listener.
type process struct {
	*Store
	t    *testing.T
	stop func()

	mu        sync.Mutex
	changes   []types.UID
	recovered []Operation
	reported  []string
}

func (p *process) Changed(claim types.UID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.changes = append(p.changes, claim)
}

func (p *process) Recovered(op Operation) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.recovered = append(p.recovered, op)
}

func (*process) CleanupFound(Operation) {}

func (p *process) Reported(lease *coordinationv1.Lease, reason error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.reported = append(p.reported, lease.Name+": "+reason.Error())
}

// changed returns the claims that have changed since the last call.
func (p *process) changed() []types.UID {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.changes
	p.changes = nil
	return c
}

// took returns the claims of the operations recovered since the last call, sorted.
func (p *process) took() []types.UID {
	p.mu.Lock()
	defer p.mu.Unlock()
	var uids []types.UID
	for _, op := range p.recovered {
		uids = append(uids, op.Claim.UID)
	}
	p.recovered = nil
	slices.Sort(uids)
	return uids
}

// start starts a process that ends with the test. change may change its configuration; nil changes nothing.
func start(t *testing.T, a *api, identity string, change func(*Config)) *process {
	t.Helper()
	p := &process{t: t}
	cfg := Config{
		Leases: a, LeaseName: "csi-example-com", Driver: testDriver, Identity: identity, Exclusive: true, Listener: p,
	}
	if change != nil {
		change(&cfg)
	}
	var err error
	if p.Store, err = New(cfg); err != nil {
		t.Fatal(err)
	}
	_, base := ktesting.NewTestContext(t)
	ctx, cancel := context.WithCancel(base)
	var running sync.WaitGroup
	running.Go(func() { p.Run(ctx) })
	p.stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(p.stop)
	return p
}

// want fails the test unless Record returns the state for the claim without waiting.
func (p *process) want(uid string, want State) {
	p.t.Helper()
	if got, took := p.record(uid); got.State != want || took != 0 {
		p.t.Errorf("claim %s: state %d (%v) after %s, want %d at once", uid, got.State, got.Err, took, want)
	}
}

// worker is a call of Record that runs beside the test.
type worker struct {
	t *testing.T
	// status is the result of the call. Until that returns, it is Waiting, with the last cause of a delay.
	status atomic.Pointer[Status]
}

// startWorker calls Record in a new goroutine, and returns when that call has returned or is waiting.
func (p *process) startWorker(uid string) *worker {
	w := &worker{t: p.t}
	w.status.Store(&Status{State: Waiting})
	delayed := func(err error) { w.status.Store(&Status{State: Waiting, Err: err}) }
	go func() { w.status.Store(new(p.Record(p.t.Context(), operation(uid), delayed))) }()
	synctest.Wait()
	return w
}

// want fails the test unless the call has that state.
func (w *worker) want(want State) {
	w.t.Helper()
	if got := w.status.Load(); got.State != want {
		w.t.Errorf("state %d (%v), want %d", got.State, got.Err, want)
	}
}

// finish ends the claim's operation, without delaying the deletion of its volume.
func (p *process) finish(claim types.UID) { p.EndAt(claim, time.Time{}) }

// mayDelete asks for the deletion of the claim's volume.
func (p *process) mayDelete(claim types.UID) bool {
	return p.ClearForDeletion(claim, operation(string(claim)).VolumeName)
}

// stoppedAfterRenewal waits until a renewal is due, and then asks whether the operation may continue.
func (p *process) stoppedAfterRenewal(claim types.UID) error {
	pass(renewEvery)
	p.Confirm(p.t.Context(), claim)
	return p.Stopped(claim)
}

// begin begins an operation and waits until it is recorded.
func (p *process) begin(uid string) {
	p.t.Helper()
	if got, _ := p.record(uid); got.State != Recorded {
		p.t.Errorf("claim %s: %+v, want Recorded", uid, got)
	}
}

// leaveFree leaves a free Lease behind.
func (p *process) leaveFree(uid string) {
	p.t.Helper()
	p.begin(uid)
	p.finish(types.UID(uid))
	pass(2 * clearAfter)
}

// record calls Record, and returns how long it has waited.
func (p *process) record(uid string) (Status, time.Duration) {
	start := time.Now()
	return p.Record(p.t.Context(), operation(uid), func(error) {}), time.Since(start)
}

// adopted returns the only recovered operation.
func (p *process) adopted() Operation {
	p.t.Helper()
	synctest.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.recovered) != 1 {
		p.t.Fatalf("%d recovered operations, want one", len(p.recovered))
	}
	return p.recovered[0]
}

// metric returns the sum of the series of a gauge or counter.
func (p *process) metric(name string) (sum float64) {
	p.t.Helper()
	registry := prometheus.NewRegistry()
	registered := p.Register(registry)
	families, err := registry.Gather()
	if err := errors.Join(registered, err); err != nil {
		p.t.Fatal(err)
	}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			if family.GetName() == "controller_"+name {
				sum += m.GetGauge().GetValue() + m.GetCounter().GetValue()
			}
		}
	}
	return sum
}

func withoutElection(c *Config) { c.Exclusive = false }

// withAPI runs a test with simulated time and an API server.
func withAPI(t *testing.T, test func(t *testing.T, a *api)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newAPI()) })
}

// withProcess is withAPI with a running process "me".
func withProcess(t *testing.T, test func(t *testing.T, a *api, p *process)) {
	t.Helper()
	withAPI(t, func(t *testing.T, a *api) { test(t, a, start(t, a, "me", nil)) })
}

// inBubble is withAPI in a subtest.
func inBubble(t *testing.T, name string, test func(t *testing.T, a *api)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { withAPI(t, test) })
}

func (a *api) wantHolder(t *testing.T, name, want string) {
	t.Helper()
	if got := holderOf(a.lease(name)); got != want {
		t.Errorf("Lease %s is held by %q, want %q", name, got, want)
	}
}

func (a *api) wantContent(t *testing.T, want map[string]string) {
	t.Helper()
	if got := a.content(); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("the Leases contain %v, want %v", got, want)
	}
}

// pass advances the time of the synctest bubble.
func pass(d time.Duration) {
	synctest.Sleep(d)
}
