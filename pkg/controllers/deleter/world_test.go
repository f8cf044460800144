package deleter

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"
	"k8s.io/klog/v2/ktesting"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

const driverName = "driver.example.com"

var pvResource = corev1.SchemeGroupVersion.WithResource("persistentvolumes")

// world has a Controller with real caches and a fake API server. It is also the driver,
// which lacks PUBLISH_UNPUBLISH_VOLUME, and the Provisioner.
type world struct {
	*testing.T
	client *fakeapi.Server
	// link, if set before fill, connects the caches to the API server by HTTP; see inLinkedWorld.
	link *link
	// takeover, if set before fill, means that the caches never catch up.
	takeover bool
	// nodeCaches, if set before fill, makes the caches behave as they do on every node.
	nodeCaches bool
	// plainLists, if set before fill, turns streaming lists off.
	plainLists bool
	// answer is what the driver does for a volume. Default: succeed.
	answer func(handle string) error
	// configure, if set before start, changes the configuration.
	configure func(*kit.Setup)
	// recorded means that no operation has ended.
	recorded atomic.Bool
	// recordsTake is how long after the start the operations of earlier processes are known.
	recordsTake time.Duration
	// pvHandlerLag, if set before start, is how long each event of a PersistentVolume takes from the cache to the Controller.
	pvHandlerLag time.Duration
	// logger, if set before start, gets the log.
	logger *klog.Logger

	began            time.Time
	controller       *Controller
	informers        *cluster.Informers
	operationChanged func(types.UID)
	metrics          *prometheus.Registry
	stop             func()
	recorder         *record.FakeRecorder
	events           []string

	mu    sync.Mutex
	calls []driverCall
}

// driverCall is a DeleteVolume call.
type driverCall struct {
	at      time.Duration // since start
	handle  string
	secrets map[string]string
}

// TestMain makes the times of retries exact.
func TestMain(m *testing.M) {
	loop.DisableJitter()
	m.Run()
}

func inWorld(t *testing.T, test func(w *world)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		test(&world{T: t, client: fakeapi.New(), recorder: record.NewFakeRecorder(10000)})
	})
}

// released returns a PersistentVolume whose claim of the same name is deleted.
func released(name string) *fixture.PVBuilder {
	return fixture.PV(name).UID("uid-" + name).ProvisionedBy(driverName).Phase(corev1.VolumeReleased).
		BoundTo(fixture.Claim(name).UID("claim-" + name).Obj())
}

func (w *world) check(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) add(objects ...runtime.Object) {
	w.Helper()
	for _, object := range objects {
		w.check(w.client.Tracker().Add(object))
	}
	synctest.Wait()
}

func (w *world) update(pv *corev1.PersistentVolume) {
	w.Helper()
	w.check(w.client.Tracker().Update(pvResource, pv, ""))
	synctest.Wait()
}

func (w *world) remove(pvName string) {
	w.Helper()
	w.check(w.client.Tracker().Delete(pvResource, "", pvName))
	synctest.Wait()
}

// refuse fails requests until the returned function is called. Call it before the caches are filled.
func (w *world) refuse(verb, resource string, err error) (accept func()) {
	var accepted atomic.Bool
	w.client.PrependReactor(verb, resource, func(clienttesting.Action) (bool, runtime.Object, error) {
		return !accepted.Load(), nil, err
	})
	return func() { accepted.Store(true) }
}

// deny takes away rights on PersistentVolumes. Call it before the caches are filled.
func (w *world) deny(verbs ...string) {
	for _, verb := range verbs {
		w.refuse(verb, "persistentvolumes", apierrors.NewForbidden(pvResource.GroupResource(), "", errors.New("no rule")))
	}
	w.client.PrependReactor("create", "selfsubjectaccessreviews", func(a clienttesting.Action) (bool, runtime.Object, error) {
		review := a.(clienttesting.CreateAction).GetObject().(*authorizationv1.SelfSubjectAccessReview)
		review.Status.Allowed = !slices.Contains(verbs, review.Spec.ResourceAttributes.Verb)
		return true, review, nil
	})
}

// fillAndFreeze fills the caches, which then get no changes.
func (w *world) fillAndFreeze() {
	w.client.PrependWatchReactor("*", func(clienttesting.Action) (bool, watch.Interface, error) {
		return true, watch.NewFake(), nil
	})
	w.fill()
}

func (w *world) fill() {
	var client kubernetes.Interface = w.client
	if w.link != nil {
		client = w.link.client()
	}
	var err error
	w.informers, err = cluster.NewInformers(cluster.InformersConfig{
		Client: client, Driver: driverName, OptionalAttachments: true, NoStandby: !w.takeover,
		FromWatchCache: w.nodeCaches, NoStreamingLists: w.plainLists,
	})
	w.check(err)
	go w.informers.Run(w.Context())
	w.check(w.informers.WaitForSync(w.Context()))
	w.client.ClearActions()
}

// start runs the Controller, and returns when it is idle.
func (w *world) start() {
	if w.informers == nil {
		w.fill()
	}
	w.metrics = prometheus.NewRegistry()
	setup := kit.Setup{
		Registerer: w.metrics,
		Client:     w.client, Cache: w.informers, Recorder: w.recorder, RetryStart: time.Second, RetryMax: time.Hour,
		Settings: provisioning.Settings{
			Driver: driverName, VolumeNamePrefix: "pvc", VolumeNameUUIDLength: -1,
			Capabilities: provisioning.Capabilities{ControllerService: true, CreateDeleteVolume: true},
		},
	}
	if w.configure != nil {
		w.configure(&setup)
	}
	c, err := New(Config{
		Parts: setup.Parts(), Informers: laggingHandlers{w.informers, w.pvHandlerLag, w.link != nil}, Driver: w, Provisioner: w, Workers: 10,
		Pod: &corev1.ObjectReference{Name: "sidecar"},
	})
	w.check(err)
	w.controller = c
	w.began = time.Now()
	_, work := ktesting.NewTestContext(w)
	if w.logger != nil {
		work = klog.NewContext(work, *w.logger)
	}
	stop, cancel := context.WithCancel(work)
	ended := make(chan error)
	go func() { ended <- c.Run(stop, work) }()
	w.stop = sync.OnceFunc(func() {
		cancel()
		w.check(<-ended)
	})
	w.Cleanup(w.stop)
	synctest.Wait()
}

type laggingHandlers struct {
	*cluster.Informers
	lag time.Duration
	// hasHistory is false for the fake client, whose watches can't serve a check of the caches.
	hasHistory bool
}

func (l laggingHandlers) RecentAsOf() time.Time {
	if !l.hasHistory {
		return time.Now()
	}
	return l.Informers.RecentAsOf()
}

func (l laggingHandlers) OnPV(handle cluster.Handler[*corev1.PersistentVolume]) (func() bool, error) {
	return l.Informers.OnPV(func(old, now *corev1.PersistentVolume) {
		time.Sleep(l.lag)
		handle(old, now)
	})
}

func (w *world) pass(d time.Duration) {
	synctest.Sleep(d)
}

func (w *world) DeleteVolume(_ context.Context, request *csi.DeleteVolumeRequest) error {
	w.mu.Lock()
	w.calls = append(w.calls, driverCall{time.Since(w.began), request.GetVolumeId(), request.GetSecrets()})
	w.mu.Unlock()
	if w.answer == nil {
		return nil
	}
	return w.answer(request.GetVolumeId())
}

func (*world) OnReconnect(func()) {}

func (*world) PVExists(context.Context, *corev1.PersistentVolume) {}
func (w *world) OnOperationChange(f func(types.UID))              { w.operationChanged = f }
func (*world) UpcomingVolumes(provisioning.BackingVolume, types.UID) []provisioning.BackingVolume {
	return nil
}
func (w *world) ClearForDeletion(types.UID, string) bool                     { return !w.recorded.Load() }
func (*world) ClearForRetention(*corev1.PersistentVolume) error              { return nil }
func (*world) Clones(*corev1.ObjectReference, time.Time) []deleteguard.Clone { return nil }
func (*world) Circumstances(types.UID) rebind.Circumstances                  { return rebind.Circumstances{} }

func (w *world) AwaitRecords(ctx context.Context) {
	if left := time.Until(w.began.Add(w.recordsTake)); left > 0 {
		select {
		case <-time.After(left):
		case <-ctx.Done():
		}
	}
}

func (w *world) ReportPV(ctx context.Context, pv *corev1.PersistentVolume, reason provisioning.ReportReason, event provisioning.Event) {
	klog.FromContext(ctx).Info("Reported: " + event.Message)
	w.recorder.Event(pv, event.Type, event.Reason, event.Message+" (reported as "+string(reason)+")")
}

// reply is what the driver answers to a call, and when.
type reply struct {
	after time.Duration
	code  codes.Code
}

// script sets the replies to the first calls. Later ones succeed.
func (w *world) script(replies []reply) {
	w.answer = func(string) error {
		if i := len(w.called()) - 1; i < len(replies) {
			time.Sleep(replies[i].after)
			return status.Error(replies[i].code, "as told")
		}
		return nil
	}
}

func (w *world) driverCalls() []driverCall {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.calls)
}

// called returns the handles of all DeleteVolume calls.
func (w *world) called() (handles []string) {
	for _, call := range w.driverCalls() {
		handles = append(handles, call.handle)
	}
	return handles
}

// pv returns nil if the PersistentVolume does not exist.
func (w *world) pv(name string) *corev1.PersistentVolume {
	object, _ := w.client.Tracker().Get(pvResource, "", name) // fails only if there is none
	if pv, ok := object.(*corev1.PersistentVolume); ok {
		return pv
	}
	return nil
}

// samples returns the series of a metric of deletions.
func (w *world) samples(name string) []*dto.Metric {
	w.Helper()
	families, err := w.metrics.Gather()
	w.check(err)
	for _, family := range families {
		if family.GetName() == "controller_persistentvolume_delete_"+name {
			return family.GetMetric()
		}
	}
	return nil
}

// eventsWith returns the events that contain all words.
func (w *world) eventsWith(words ...string) []string {
	for len(w.recorder.Events) > 0 {
		w.events = append(w.events, <-w.recorder.Events)
	}
	return slices.DeleteFunc(slices.Clone(w.events), func(event string) bool {
		return slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(event, word) })
	})
}

func (w *world) wantEvents(want int, words ...string) {
	w.Helper()
	if got := len(w.eventsWith(words...)); got != want {
		w.Errorf("%d events with %q, want %d: %q", got, words, want, w.events)
	}
}

func (w *world) wantCalls(want int) {
	w.Helper()
	if got := w.called(); len(got) != want {
		w.Errorf("DeleteVolume calls %v, want %d", got, want)
	}
}

func (w *world) wantPV(name string, exists bool) {
	w.Helper()
	if _, err := w.client.Tracker().Get(pvResource, "", name); (err == nil) != exists {
		w.Errorf("PersistentVolume %s exists: %v, want %v", name, err == nil, exists)
	}
}

// wantRequests compares the number of requests since the caches were filled.
func (w *world) wantRequests(want int, verb, resource string) {
	w.Helper()
	got := slices.DeleteFunc(w.client.Actions(), func(a clienttesting.Action) bool { return !a.Matches(verb, resource) })
	if len(got) != want {
		w.Errorf("%d requests to %s %s, want %d", len(got), verb, resource, want)
	}
}

// wantOnePatchEach checks that the API server has accepted one patch for each of the PersistentVolumes, and
// none for another. If two handlers queue one, the second sync may come before the cache has the result of the first.
// It then repeats the patch, which is harmless only because it names the outdated resource version.
func (w *world) wantOnePatchEach(pvs ...*corev1.PersistentVolume) {
	w.Helper()
	patches := map[string][]string{}
	for _, action := range w.client.Actions() {
		if patch, ok := action.(clienttesting.PatchAction); ok && action.Matches("patch", "persistentvolumes") {
			patches[patch.GetName()] = append(patches[patch.GetName()], string(patch.GetPatch()))
		}
	}
	if len(patches) != len(pvs) {
		w.Errorf("%d PersistentVolumes were patched, want %d: %v", len(patches), len(pvs), patches)
	}
	for _, pv := range pvs {
		different := slices.Compact(patches[pv.Name])
		if len(different) != 1 || !strings.Contains(different[0], `"resourceVersion":"`) {
			w.Errorf("the patches of %s are %v, want one that names a version", pv.Name, different)
		}
	}
}
