package provisioner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"
	"k8s.io/klog/v2/ktesting"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/history"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/secretcache"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/deleter"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const driverName = "driver.example.com"

// recorder keeps events as "<type> <reason> <text>".
type recorder struct {
	mu    sync.Mutex
	lines []string
	// objects has the object of each line.
	objects []runtime.Object
}

func (r *recorder) Event(object runtime.Object, kind, reason, text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lines = append(r.lines, kind+" "+reason+" "+text)
	r.objects = append(r.objects, object)
}

func (r *recorder) Eventf(o runtime.Object, kind, reason, format string, args ...any) {
	r.Event(o, kind, reason, fmt.Sprintf(format, args...))
}

func (r *recorder) AnnotatedEventf(o runtime.Object, _ map[string]string, kind, reason, format string, args ...any) {
	r.Event(o, kind, reason, fmt.Sprintf(format, args...))
}

// having returns the events that contain all words.
func (r *recorder) having(words ...string) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	var found []string
	for _, line := range r.lines {
		if !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(line, word) }) {
			found = append(found, line)
		}
	}
	return found
}

// world has an API server, a driver and an instance with both controllers. It runs in a synctest bubble.
type world struct {
	*testing.T
	api     *apiServer
	driver  *scripted
	events  *recorder
	cfg     setup
	c       *Controller // of the running instance
	deleter *deleter.Controller
	metrics *prometheus.Registry
	dead    *atomic.Bool
	logger  klog.Logger
	stop    func()
	kill    context.CancelFunc
	ended   chan error
	// started counts the instances.
	started int
	// silent discards the log of the instances that start from now on.
	silent bool
	// verbosity is that of their log otherwise.
	verbosity int
	// pvExisted stands for the history of PersistentVolumes. By default, none has existed.
	pvExisted func(context.Context, history.Question) (bool, error)
	// secretTTL and secretEntries configure the cache of Secrets of the instances that start from now on.
	secretTTL     time.Duration
	secretEntries int
}

// leaseNamespace is the namespace of the driver.
const leaseNamespace = "driver"

// inWorld runs the test with the StorageClass "fast" and a running instance.
func inWorld(t *testing.T, edit func(*setup), test func(t *testing.T, w *world)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t, api: newAPIServer(), events: &recorder{}, verbosity: 4}
		w.driver = &scripted{begin: time.Now(), volumes: map[string]bool{}}
		w.historyAnswers(false, nil)
		w.cfg = newSetup(w.api)
		w.cfg.Driver, w.cfg.Recorder = w.driver, w.events
		if edit != nil {
			edit(&w.cfg)
		}
		w.api.startCaches(t, w.cfg)
		w.put(fixture.Class("fast").UID("class-1").Provisioner(driverName).Obj())
		w.start()
		t.Cleanup(w.end)
		test(t, w)
		w.end()
	})
}

func allCapabilities() provisioning.Capabilities {
	return provisioning.Capabilities{ControllerService: true, CreateDeleteVolume: true, Snapshot: true, Clone: true, Modify: true, PublishUnpublish: true, SingleNodeMultiWriter: true}
}

// start starts a new instance.
func (w *world) start() {
	w.Helper()
	w.pass(0) // the new instance gets no events of earlier changes
	cfg, dead := w.cfg, &atomic.Bool{}
	cfg.Client = w.api.client(dead.Load)
	w.metrics = prometheus.NewRegistry()
	cfg.Registerer = w.metrics
	w.started++
	ops := *cfg.Operations
	ops.Leases = cfg.Client.CoordinationV1().Leases(leaseNamespace)
	ops.Identity = fmt.Sprintf("process-%d", w.started)
	cfg.Operations, w.cfg.Operations = &ops, &ops
	var err error
	if w.c, w.deleter, err = build(cfg, w.api); err != nil {
		w.Fatal(err)
	}
	w.c.history = history.NewInquirer(w.pvExisted)
	w.c.reader.Secrets = secretcache.New(w.secretTTL, w.secretEntries)
	w.logger = ktesting.NewLogger(w, ktesting.NewConfig(ktesting.Verbosity(w.verbosity), ktesting.BufferLogs(true)))
	if w.silent {
		w.logger = klog.Logger{}
	}
	logging := klog.NewContext(context.Background(), w.logger)
	stop, stopping := context.WithCancel(logging)
	work, killing := context.WithCancel(logging)
	w.dead, w.stop, w.kill, w.ended = dead, stopping, killing, make(chan error, 1)
	c, d, ended := w.c, w.deleter, w.ended
	w.api.deliverDuring(func() {
		go func() {
			deleted := make(chan error, 1)
			go func() { deleted <- d.Run(stop, work) }()
			ended <- errors.Join(c.Run(stop, work), <-deleted)
		}()
		synctest.Wait() // until the existing objects are processed
	})
}

// inLog reports whether the instance has logged a line that contains all words.
func (w *world) inLog(words ...string) bool { return w.linesInLog(words...) > 0 }

// linesInLog returns the number of logged lines that contain all words.
func (w *world) linesInLog(words ...string) (n int) {
	w.Helper()
	underlier, ok := w.logger.GetSink().(ktesting.Underlier)
	if !ok {
		w.Fatal("the log cannot be read")
	}
	for line := range strings.SplitSeq(underlier.GetBuffer().String(), "\n") {
		if !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(line, word) }) {
			n++
		}
	}
	return n
}

// die ends the instance like SIGKILL: its requests have no effect any more.
func (w *world) die() {
	w.dead.Store(true)
	w.api.detach()
	w.end()
}

// end ends the instance without a drain.
func (w *world) end() {
	w.Helper()
	w.stop()
	w.kill()
	if err := <-w.ended; err != nil {
		w.Error(err)
	}
	w.ended <- nil // end may be called again
	w.api.detach()
}

// term ends the instance like SIGTERM with that time to drain. It returns the duration.
func (w *world) term(drain time.Duration) time.Duration {
	w.Helper()
	begin := time.Now()
	w.stop()
	timer := time.AfterFunc(drain, w.kill)
	defer timer.Stop()
	w.api.deliverDuring(func() {
		if err := <-w.ended; err != nil {
			w.Error(err)
		}
	})
	w.ended <- nil
	w.api.detach()
	return time.Since(begin)
}

// pass waits for d and until all goroutines are blocked.
func (w *world) pass(d time.Duration) {
	w.api.deliverDuring(func() {
		synctest.Sleep(d)
	})
}

// put creates or replaces an object. One that is terminating stays so.
func (w *world) put(object metav1.Object) {
	w.api.mu.Lock()
	defer w.api.mu.Unlock()
	object = clone(object)
	if old, err := w.api.get(keyOf(object)); err == nil {
		object.SetDeletionTimestamp(old.GetDeletionTimestamp())
	}
	w.api.store(object)
}

// claim creates a claim of class "fast" and returns it.
func (w *world) claim(name string) *corev1.PersistentVolumeClaim {
	w.Helper()
	w.put(fixture.Claim(name).UID("uid-of-" + name).Class("fast").For(driverName).Finalizer("kubernetes.io/pvc-protection").Obj())
	return w.live(name)
}

// live returns the claim from the API server, nil if it does not exist.
func (w *world) live(name string) *corev1.PersistentVolumeClaim {
	w.Helper()
	return liveAs[*corev1.PersistentVolumeClaim](w, "persistentvolumeclaims/default/"+name)
}

func (w *world) pv(name string) *corev1.PersistentVolume {
	w.Helper()
	return liveAs[*corev1.PersistentVolume](w, "persistentvolumes//"+name)
}

func liveAs[T metav1.Object](w *world, key string) T {
	w.api.mu.Lock()
	defer w.api.mu.Unlock()
	var none T
	object, err := w.api.get(key)
	if apierrors.IsNotFound(err) {
		return none
	}
	found, ok := object.(T)
	if !ok {
		w.Fatalf("%s is a %T", key, object)
	}
	return found
}

// change updates the claim like a user.
func (w *world) change(name string, edit func(*corev1.PersistentVolumeClaim)) {
	w.Helper()
	claim := w.live(name)
	edit(claim)
	w.put(claim)
}

// remove deletes an object. A claim loses the finalizer of Kubernetes at once.
func (w *world) remove(object metav1.Object) {
	w.Helper()
	if err := w.api.delete(keyOf(object)); err != nil {
		w.Fatal(err)
	}
	if claim, ok := object.(*corev1.PersistentVolumeClaim); ok && w.live(claim.Name) != nil {
		w.change(claim.Name, func(claim *corev1.PersistentVolumeClaim) {
			claim.Finalizers = slices.DeleteFunc(claim.Finalizers, func(f string) bool { return f == "kubernetes.io/pvc-protection" })
		})
	}
}

// terminate deletes a claim that keeps its finalizer, so that there is one event.
func (w *world) terminate(name string) {
	w.Helper()
	if err := w.api.delete("persistentvolumeclaims/default/" + name); err != nil {
		w.Fatal(err)
	}
}

// recorded reports whether a Lease records the operation of the claim with that name. An ended operation may remain in its Lease for a
// second; it does not count.
func (w *world) recorded(name string) bool {
	w.Helper()
	if lease := w.leaseOf(name); lease == nil || len(w.ended) > 0 {
		return lease != nil
	}
	op, ok := provisioning.OperationOf(w.c.states.Get(types.UID("uid-of-" + name)))
	return ok && op.Recorded
}

// leaseOf returns the Lease that records the operation of the claim with that name, nil for none.
func (w *world) leaseOf(name string) *coordinationv1.Lease {
	w.Helper()
	records, err := operations.Reader{}.ListByLabel(w.Context(), w.api.server.CoordinationV1().Leases(leaseNamespace), driverName)
	if err != nil {
		w.Fatal(err)
	}
	for _, record := range records {
		if record.Err != nil {
			w.Fatal(record.Err)
		}
		if record.Operation.Claim.UID == types.UID("uid-of-"+name) {
			return record.Lease.DeepCopy()
		}
	}
	return nil
}

// bind binds the claim to its PersistentVolume like Kubernetes.
func (w *world) bind(name string) {
	w.Helper()
	pvName := "pvc-uid-of-" + name
	w.change(name, func(claim *corev1.PersistentVolumeClaim) {
		claim.Spec.VolumeName = pvName
		claim.Status.Phase = corev1.ClaimBound
	})
	w.phase(pvName, corev1.VolumeBound)
}

func (w *world) phase(pvName string, phase corev1.PersistentVolumePhase) {
	w.Helper()
	pv := w.pv(pvName)
	pv.Status.Phase = phase
	w.put(pv)
}

// counted returns the value of a counter.
func counted(t *testing.T, c prometheus.Collector) float64 {
	t.Helper()
	registry := prometheus.NewRegistry()
	registry.MustRegister(c)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	if len(families) == 0 {
		return 0
	}
	return families[0].GetMetric()[0].GetCounter().GetValue()
}
