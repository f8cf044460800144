package e2e

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// These are the paths of the lists that grow with the number of volumes.
const (
	allPVCsPath        = "/api/v1/persistentvolumeclaims"
	allPVsPath         = "/api/v1/persistentvolumes"
	allAttachmentsPath = "/apis/storage.k8s.io/v1/volumeattachments"
)

var largeLists = []string{allPVCsPath, allPVsPath, allAttachmentsPath}

// hasStreamingLists tries one, because they depend on the versions of both Kubernetes and etcd.
func hasStreamingLists(t *testing.T, w *sidecar.World) bool {
	t.Helper()
	stream, err := w.Client.CoreV1().Namespaces().Watch(t.Context(), metav1.ListOptions{
		SendInitialEvents:    new(true),
		ResourceVersionMatch: metav1.ResourceVersionMatchNotOlderThan,
		AllowWatchBookmarks:  true,
	})
	if err != nil {
		return false
	}
	defer stream.Stop()
	return (<-stream.ResultChan()).Type == watch.Added
}

// breakAfterHeader begins a protobuf response, and then calls end.
func breakAfterHeader(end func(*http.Request)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/vnd.kubernetes.protobuf")
		_, _ = w.Write([]byte("k8s\x00")) // The client may have disconnected.
		_ = http.NewResponseController(w).Flush()
		end(r)
	}
}

// With streaming lists, no plain list ever works here. Without them, plain lists work once the
// sidecar has tried to stream.
func wantFallbackToStreaming(t *testing.T, fault http.HandlerFunc) {
	t.Helper()
	w := sidecar.NewWorld(t, cluster.Shared(t), memdriver.Config{Capabilities: []memdriver.Capability{memdriver.CreateDelete, memdriver.Publish}})
	w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("c"))))
	canStream := hasStreamingLists(t, w)
	t.Logf("The control plane has streaming lists: %t", canStream)

	var failed, streamed sync.Map // The keys are paths.
	w.Kubeconfig = interceptAPI(t, w.Kubeconfig, func(response http.ResponseWriter, r *http.Request) bool {
		query := r.URL.Query()
		if query.Has("sendInitialEvents") {
			streamed.Store(r.URL.Path, true)
		}
		isPlainList := r.Method == http.MethodGet && !query.Has("watch") && !query.Has("fieldSelector")
		isLargeList := isPlainList && slices.Contains(largeLists, r.URL.Path)
		_, hasTriedToStream := streamed.Load(r.URL.Path)
		isOnlyWay := hasTriedToStream && !canStream
		if !isLargeList || isOnlyWay {
			return false
		}
		failed.Store(r.URL.Path, true)
		fault(response, r)
		return true
	})

	process := sidecar.Start(t, w.Options())
	process.Says(t, "A plain list failed, trying streaming lists from now on", await.Patience)
	w.Bound(t, "data")
	for _, list := range largeLists {
		if _, hasFailed := failed.Load(list); !hasFailed {
			t.Errorf("the sidecar sent no plain list to %s", list)
		}
	}
}

func TestFailedFirstListFallsBackToStreaming(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]http.HandlerFunc{
		"refused": func(w http.ResponseWriter, _ *http.Request) {
			apiproxy.Fail(w, http.StatusServiceUnavailable, metav1.StatusReasonServiceUnavailable)
		},
		"cut off": breakAfterHeader(func(*http.Request) { panic(http.ErrAbortHandler) }),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			wantFallbackToStreaming(t, fault)
		})
	}
}

func TestStalledFirstListFallsBackToStreaming(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "the first list may take a minute")
	wantFallbackToStreaming(t, breakAfterHeader(func(r *http.Request) { <-r.Context().Done() }))
}

// frozenWatchCache imitates an API server whose watch cache has stopped. Only consistent reads,
// which include streaming lists, show later changes.
type frozenWatchCache struct {
	lists map[string]metav1.ListInterface // by path
	// resumed is closed once the sidecar checks that its caches are recent, as it does for a deletion
	// that a busy machine has delayed. That check would otherwise keep the deletion waiting forever.
	resumed chan struct{}
	resume  sync.Once
}

func freezeWatchCache(s *environment) *frozenWatchCache {
	s.t.Helper()
	core := s.Client.CoreV1()
	pvs := must[*corev1.PersistentVolumeList](s.t)(core.PersistentVolumes().List(s.t.Context(), metav1.ListOptions{}))
	pvs.Items = slices.DeleteFunc(pvs.Items, func(pv corev1.PersistentVolume) bool {
		return pv.Spec.CSI == nil || pv.Spec.CSI.Driver != s.Driver.Name()
	})

	// The test has no PVCs and no attachments yet.
	empty := &metav1.List{ListMeta: pvs.ListMeta}
	return &frozenWatchCache{resumed: make(chan struct{}), lists: map[string]metav1.ListInterface{
		allPVsPath:         pvs,
		allPVCsPath:        empty,
		allAttachmentsPath: empty,
	}}
}

func (f *frozenWatchCache) answer(w http.ResponseWriter, r *http.Request) (answered bool) {
	old, isFrozen := f.lists[r.URL.Path]
	switch query := r.URL.Query(); {
	case !isFrozen, query.Has("sendInitialEvents"):
		return false
	case query.Get("timeoutSeconds") == "1":
		f.resume.Do(func() { close(f.resumed) })
		return false
	case query.Has("watch"):
		select {
		case <-r.Context().Done():
		case <-f.resumed:
			return false
		}
	case query.Get("resourceVersion") == "0":
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(old) // The sidecar lists again after an error.
	default:
		return false
	}
	return true
}

// Released volumes get a reason to stay after the watch cache has stopped. One gets none, to show that
// the sidecar does delete.
func TestStaleFirstListErasesNothing(t *testing.T) {
	t.Parallel()
	s := withDriver(t, memdriver.Config{Capabilities: []memdriver.Capability{memdriver.CreateDelete, memdriver.Publish}})
	class := s.defaultClass()
	released := func(name string) *corev1.PersistentVolume {
		return s.awaitPV(s.createReleased(name, class, "").Name, "is released", isReleased)
	}
	shared := released("shared")
	attached := released("attached")
	retained := released("retained")
	requested := released("requested")
	unused := released("unused")
	frozen := freezeWatchCache(s)

	twin := fixture.PV(s.Namespace).Driver(s.Driver.Name()).Handle(shared.Spec.CSI.VolumeHandle)
	cluster.Create(t, s.Client.CoreV1().PersistentVolumes().Create, twin.Class("none").Policy(corev1.PersistentVolumeReclaimRetain).Obj())
	detach := s.attachVolume(attached.Name)
	defer detach()
	s.setReclaimPolicy(retained.Name, corev1.PersistentVolumeReclaimRetain)
	kept := []*corev1.PersistentVolume{shared, attached, retained}
	// Without streaming lists, the list of PVCs can be stale too, which docs/data-loss.md admits.
	if hasStreamingLists(t, s.World) {
		s.Claim(t, fixture.Claim("rescue").Class(class).Volume(requested.Name))
		kept = append(kept, requested)
	}

	s.Kubeconfig = interceptAPI(t, s.Kubeconfig, frozen.answer)
	leader := startLeader(t, s.World, "first")
	s.awaitDeleteCallFor(unused)
	s.awaitVerdict(shared.Name, mentioning("is kept"))
	s.awaitVerdict(requested.Name, mentioning("rescue"))
	await.Until(t, "the leader has decided about the attached volume", func() bool {
		return len(s.deletesOf(attached)) > 0 || strings.Contains(leader.Log(), "is still attached to node")
	})
	stopCleanly(t, leader)

	for _, pv := range kept {
		if calls := s.deletesOf(pv); len(calls) > 0 {
			t.Errorf("the volume of %s was deleted: %v", pv.Name, calls)
		}
	}
}

// The PV was saved under the earlier prefix after the watch cache had stopped, and isn't bound yet.
func TestStaleWatchCacheCausesNoSecondVolume(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it starts a control plane without a binder")
	plane := cluster.StartForTest(t, cluster.Options{NoControllerManager: true})
	s := &environment{t: t, World: sidecar.NewWorld(t, plane, memdriver.Config{})}
	class := s.defaultClass()
	frozen := freezeWatchCache(s)
	delete(frozen.lists, allPVCsPath)
	request := func(name string) *corev1.PersistentVolumeClaim {
		return s.Claim(t, fixture.Claim(name).Class(class).For(s.Driver.Name()))
	}

	s.startInPod("--volume-name-prefix=earlier")
	first := request("first")
	s.Event(t, "first", "ProvisioningSucceeded")
	stopCleanly(t, s.sidecar)

	s.Kubeconfig = interceptAPI(t, s.Kubeconfig, frozen.answer)
	s.startLeader("next", "--worker-threads=1")
	s.waitForLog("Provisioning")
	request("second")
	s.Event(t, "second", "ProvisioningSucceeded")
	if calls := s.createsOf(volumeNameOf(first)); len(calls) > 0 {
		t.Errorf("the first PVC has got a second volume: %v", calls)
	}
	s.wantVolumeCount(2)
}
