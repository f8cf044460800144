package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// Each write of a Lease takes 70 % of the renew deadline, as 7 s do by default. So the lease is too old for calls more
// than half of the time. The process leads, and no claim or deletion fails.
func TestSlowLeaseWrites(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	class := w.Class(t, fixture.Class("c"))
	w.Kubeconfig = interceptAPI(t, w.Kubeconfig, func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodGet && strings.Contains(r.URL.Path, "/leases") {
			time.Sleep(1400 * time.Millisecond)
		}
		return false
	})
	leader := startCandidate(t, w, "first", "--leader-election-renew-deadline=2s")
	holder := waitForHolder(t, w, "first")
	claims := []string{"a", "b", "c"}
	for _, name := range claims {
		w.Claim(t, fixture.Claim(name).Class(class))
	}
	for _, name := range claims {
		w.Bound(t, name)
		w.DeleteClaim(t, name)
	}
	w.Empty(t)
	if now := waitForHolder(t, w, "first"); now != holder || !leader.Running() {
		t.Errorf("the lease is held by %q, want still by %q", now, holder)
	}
	for _, failure := range []string{"Cannot provision the PVC", "Cannot delete the volume"} {
		if strings.Contains(leader.Log(), failure) {
			t.Errorf("the log says %q", failure)
		}
	}
}

// The watch cache from which a node fills its own does not have the PersistentVolume that retains a released volume.
func TestNodeDoesNotDeleteByAnOldList(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	w := sidecar.NewWorld(t, cluster.Shared(t), memdriver.Config{Topology: map[string]string{"example.com/host": "h"}})
	pvs := w.Client.CoreV1().PersistentVolumes()
	start := func() *sidecar.Sidecar {
		o := w.Options("--node-deployment")
		o.Env = []string{"NODE_NAME=a"}
		return sidecar.Start(t, o)
	}
	first := start()
	w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("c"))).SelectedNode("a"))
	_, pv := w.Bound(t, "data")
	stopCleanly(t, first)
	w.DeleteClaim(t, "data")
	await.Eventually(t, "the volume is released", func(ctx context.Context) (bool, error) {
		live, err := pvs.Get(ctx, pv.Name, metav1.GetOptions{})
		return err == nil && live.Status.Phase == corev1.VolumeReleased, err
	})
	old := must[*corev1.PersistentVolumeList](t)(pvs.List(ctx, metav1.ListOptions{}))
	old.APIVersion, old.Kind = "v1", "PersistentVolumeList"
	cluster.Create(t, pvs.Create, fixture.PV(w.Namespace).Driver(w.Driver.Name()).Handle(pv.Spec.CSI.VolumeHandle).
		Class("none").Policy(corev1.PersistentVolumeReclaimRetain).Obj())

	var listed atomic.Bool
	w.Kubeconfig = interceptAPI(t, w.Kubeconfig, func(w http.ResponseWriter, r *http.Request) bool {
		switch query := r.URL.Query(); {
		case r.URL.Path != "/api/v1/persistentvolumes":
			return false
		case query.Has("sendInitialEvents"):
			http.Error(w, "no streaming lists", http.StatusBadRequest)
		case waiveCheck(w, r): // On a busy machine, the deletion is a late one.
		case query.Has("watch"):
			<-r.Context().Done()
		case query.Get("resourceVersion") == "0":
			listed.Store(true)
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(old) // the sidecar lists again after an error
		default:
			return false
		}
		return true
	})
	start()
	await.Eventually(t, "the released PersistentVolume is gone", func(ctx context.Context) (bool, error) {
		_, err := pvs.Get(ctx, pv.Name, metav1.GetOptions{})
		return apierrors.IsNotFound(err), sidecar.IgnoreNotFound(err)
	})
	if calls := w.Driver.Calls("DeleteVolume"); len(calls) != 0 || !listed.Load() {
		t.Errorf("DeleteVolume calls %v, listed from the watch cache: %v", calls, listed.Load())
	}
}

// An API server that is starting answers 403. Here the first read of each kind and the first access review get that
// answer, and all features work nevertheless.
func TestRefusalsAtTheStartSwitchNothingOff(t *testing.T) {
	t.Parallel()
	zone := map[string]string{zoneKey: "a"}
	w := sidecar.NewWorld(t, cluster.Shared(t), memdriver.Config{Topology: zone, CapacityBytes: 10 << 30})
	s := &environment{World: w, t: t}
	s.createNode(w.Namespace, zone)
	class := w.Class(t, fixture.Class("c"))
	var refused sync.Map
	w.Kubeconfig = interceptAPI(t, w.Kubeconfig, func(w http.ResponseWriter, r *http.Request) bool {
		kind := r.URL.Path
		if _, words := cluster.SplitPath(kind); len(words) > 0 {
			kind = fmt.Sprint(words[0], len(words), r.URL.Query().Has("watch"))
		}
		if r.Method != http.MethodGet && !strings.HasPrefix(kind, "selfsubjectaccessreviews") {
			return false
		}
		_, again := refused.LoadOrStore(kind, true)
		if !again {
			http.Error(w, "not ready", http.StatusForbidden)
		}
		return !again
	})
	o := w.Options(publishing...)
	o.Args = append(o.Args, "--capacity-for-immediate-binding", "--snapshot-orphan-sweep-interval=500ms")
	o.Env = deploymentPodEnvironment(t, w)
	sidecar.Start(t, o)

	w.Claim(t, fixture.Claim("data").Class(class))
	if _, pv := w.Bound(t, "data"); !slices.Contains(pv.Finalizers, wellknown.FinalizerPV) {
		t.Errorf("the PersistentVolume has the finalizers %q", pv.Finalizers)
	}
	s.waitForCapacityObjects(1)
	s.createSnapshot("orphan", "data", wellknown.FinalizerSnapshotSource)
	snapshots := s.snapshotClient().SnapshotV1().VolumeSnapshots(w.Namespace)
	await.Eventually(t, "the snapshot is swept", func(ctx context.Context) (bool, error) {
		live, err := snapshots.Get(ctx, "orphan", metav1.GetOptions{})
		return err == nil && !slices.Contains(live.Finalizers, wellknown.FinalizerSnapshotSource), err
	})
	w.DeleteClaim(t, "data")
	w.Empty(t)
}
