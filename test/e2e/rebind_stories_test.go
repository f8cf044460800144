package e2e

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// awaitSecondAfter waits until new objects get a later timestamp than this one. Timestamps have whole seconds.
func awaitSecondAfter(t *testing.T, stamp time.Time) {
	t.Helper()
	await.Eventually(t, "the next second has begun", func(context.Context) (bool, error) { return time.Since(stamp) > time.Second, nil })
}

// endDelayAfterClaim sets a delay that has ended by the time it returns, but not before the claim was created.
func (s *environment) endDelayAfterClaim(data userData, claim *corev1.PersistentVolumeClaim) {
	s.t.Helper()
	released := s.awaitPV(data.pv.Name, "is released", isReleased).Status.LastPhaseTransitionTime
	s.setDeleteDelay(data.pv.Spec.StorageClassName, (claim.CreationTimestamp.Sub(released.Time) + time.Second).String())
	awaitSecondAfter(s.t, claim.CreationTimestamp.Time)
}

// startSeeingBound starts a sidecar whose reads of a PersistentVolume show it as Bound, until endLag is called.
func (s *environment) startSeeingBound(name string) (endLag func()) {
	var ended atomic.Bool
	o := s.inOnePod()
	o.Kubeconfig = interceptAPI(s.t, o.Kubeconfig, func(w http.ResponseWriter, r *http.Request) bool {
		if ended.Load() || r.Method != http.MethodGet || !strings.HasSuffix(r.URL.Path, "/persistentvolumes/"+name) {
			return false
		}
		pv, err := s.Client.CoreV1().PersistentVolumes().Get(r.Context(), name, metav1.GetOptions{})
		if err != nil {
			return false
		}
		pv.APIVersion, pv.Kind, pv.Status.Phase = "v1", "PersistentVolume", corev1.VolumeBound
		w.Header().Set("Content-Type", "application/json")
		return json.NewEncoder(w).Encode(pv) == nil
	})
	s.sidecar = sidecar.Start(s.t, o)
	return func() { ended.Store(true) }
}

// podOfData creates a pod that uses the claim "data", for nodes with these labels.
func (s *environment) podOfData(name string, nodes map[string]string) *corev1.Pod {
	s.t.Helper()
	s.Pod(s.t, &corev1.Pod{Name: name, Spec: corev1.PodSpec{
		NodeSelector: nodes, TerminationGracePeriodSeconds: new(int64(0)),
		Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}}, // No controller removes the taint of new nodes.
		Containers:  []corev1.Container{{Name: "a", Image: "none"}},
		Volumes:     []corev1.Volume{{Name: "data", VolumeSource: claimSource("data")}},
	}})
	return must[*corev1.Pod](s.t)(s.Client.CoreV1().Pods(s.Namespace).Get(s.t.Context(), name, metav1.GetOptions{}))
}

func TestClaimComesInTimeAndTheSidecarDoesNot(t *testing.T) {
	t.Parallel()
	s, class, data := withEarlierVolume(t, rebindingClass("true"))
	s.killIdle()
	s.endDelayAfterClaim(data, s.Claim(t, fixture.Claim("data").Class(class)))
	s.startInPod()
	s.wantRebound(data)

	s.killIdle()
	s.setDeleteDelay(class, "24h")
	s.DeleteClaim(t, "data")
	s.startInPod()
	s.awaitPromise(data.pv.Name, 24*time.Hour)
}

func TestClaimThatComesTooLateGetsANewVolume(t *testing.T) {
	t.Parallel()
	s, class, data := withEarlierVolume(t, rebindingClass("true"))
	s.killIdle()
	s.setDeleteDelay(class, "1s")
	awaitSecondAfter(t, s.awaitPV(data.pv.Name, "is released", isReleased).Status.LastPhaseTransitionTime.Time)
	s.Claim(t, fixture.Claim("data").Class(class))
	s.startInPod()
	s.awaitOnlyPVs(userData{pv: s.wantNewVolume()})
}

// One process has judged that the volume is due, and its mark is held up on the way. Meanwhile the delay is prolonged, and
// another process gives the volume to a claim.
func TestDelayEndsWhileAnotherProcessRebinds(t *testing.T) {
	t.Parallel()
	s, class, data := withEarlierVolume(t, rebindingClass("true"))
	s.awaitPromise(data.pv.Name, 24*time.Hour)
	s.killIdle()
	s.setDeleteDelay(class, "0")
	marking, proceed := make(chan struct{}), make(chan struct{})
	arrived, letGo := sync.OnceFunc(func() { close(marking) }), sync.OnceFunc(func() { close(proceed) })
	defer letGo()
	o := s.inOnePod()
	o.Kubeconfig = interceptAPI(t, o.Kubeconfig, func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Header.Get("Content-Type") == "application/merge-patch+json" && strings.HasSuffix(r.URL.Path, "/"+data.pv.Name) {
			arrived()
			<-proceed
		}
		return false
	})
	first := sidecar.Start(t, o)
	await.Eventually(t, "the volume is about to be marked, or is deleted", func(context.Context) (bool, error) {
		select {
		case <-marking:
			return true, nil
		default:
			return len(s.deletesOf(data.pv)) > 0, nil
		}
	})

	s.setDeleteDelay(class, "24h")
	s.Claim(t, fixture.Claim("data").Class(class))
	second := sidecar.Start(t, s.Options("--operation-leases=false"))
	s.wantRebound(data)
	second.Kill()
	letGo()
	s.sidecar = first
	s.passBy()
	s.wantRebound(data)
}

func TestChartCreatesClassAndClaimAgain(t *testing.T) {
	t.Parallel()
	s := withFiles(t, memdriver.Habits{})
	class := s.Class(t, rebindingClass("true"))
	s.startInPod()
	data := s.createAndFill("data", class)
	s.killIdle()
	s.release(data.pv)
	claim := s.Claim(t, fixture.Claim("data").Class(class))
	s.endDelayAfterClaim(data, claim)
	delay := must[*storagev1.StorageClass](t)(s.Client.StorageV1().StorageClasses().Get(t.Context(), class, metav1.GetOptions{})).Annotations[wellknown.AnnDeleteDelay]
	s.changePV(data.pv.Name, func(pv *corev1.PersistentVolume) { pv.Annotations[wellknown.AnnDeleteDelay] = delay })
	if err := s.Client.StorageV1().StorageClasses().Delete(t.Context(), class, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	s.startInPod()
	s.wantKept(data) // The class is missing, and the delay is over.
	s.Class(t, rebindingClass("true"))
	s.wantRebound(data)
}

// The scheduler selects no node for a new volume while the old one takes the room.
func TestRebindDoesNotWaitForANode(t *testing.T) {
	t.Parallel()
	s := withDriver(t, memdriver.Config{Dir: t.TempDir(), Topology: map[string]string{zoneKey: "a"}, CapacityBytes: 1 << 30})
	node, zone := s.createOwnZone("a")
	class := s.Class(t, rebindingClass("true").WaitForFirstConsumer())
	s.startInPod()
	s.Claim(t, fixture.Claim("data").Class(class).SelectedNode(node))
	data := s.fill("data", 1)
	s.release(data.pv)
	drivers := s.Client.StorageV1().CSIDrivers()
	cluster.Create(t, drivers.Create, &storagev1.CSIDriver{
		Name: s.Driver.Name(), Spec: storagev1.CSIDriverSpec{StorageCapacity: new(true)},
	})
	s.cleanUp(func(ctx context.Context) error { return drivers.Delete(ctx, s.Driver.Name(), metav1.DeleteOptions{}) })

	s.Claim(t, fixture.Claim("data").Class(class))
	s.podOfData("app", zone)
	s.wantRebound(data)
	s.awaitPodOn("app", node)
}

func (s *environment) awaitPodOn(name, node string) {
	s.t.Helper()
	await.Eventually(s.t, "pod "+name+" is on "+node, func(ctx context.Context) (bool, error) {
		pod, err := s.Client.CoreV1().Pods(s.Namespace).Get(ctx, name, metav1.GetOptions{})
		return err == nil && pod.Spec.NodeName == node, err
	})
}

func TestPodFollowsItsEarlierVolumeToAnotherZone(t *testing.T) {
	t.Parallel()
	s := withDriver(t, memdriver.Config{Dir: t.TempDir(), Topology: map[string]string{zoneKey: "a"}})
	home, _ := s.createOwnZone("a")
	class := s.Class(t, rebindingClass("true").WaitForFirstConsumer())
	s.startInPod()
	s.Claim(t, fixture.Claim("data").Class(class).SelectedNode(home))
	data := s.fill("data", 1)
	s.killIdle()
	s.release(data.pv)

	pool := map[string]string{"pool": s.Namespace}
	join := func(node string) {
		nodes := s.Client.CoreV1().Nodes()
		if err := cluster.Modify(t.Context(), node, nodes.Get, nodes.Update, func(live *corev1.Node) { live.Labels["pool"] = s.Namespace }); err != nil {
			t.Fatal(err)
		}
	}
	s.createNode(s.Namespace+"-b", map[string]string{zoneKey: "b-of-" + s.Namespace})
	join(s.Namespace + "-b")
	s.Claim(t, fixture.Claim("data").Class(class))
	s.podOfData("app", pool)
	s.waitForAnnotation("data", wellknown.AnnSelectedNode, true)
	join(home)
	s.startInPod()
	s.wantRebound(data)
	s.waitForAnnotation("data", wellknown.AnnSelectedNode, false)
	s.awaitPodOn("app", home)
}

func TestNodeOfTheEarlierVolumeRebinds(t *testing.T) {
	t.Parallel()
	s := withDriver(t, memdriver.Config{Dir: t.TempDir(), Topology: map[string]string{zoneKey: "a"}})
	class := s.Class(t, rebindingClass("true"))
	s.createZones("a", "b")
	drivers := s.startNodes("a", "b")
	s.Claim(t, fixture.Claim("data").Class(class).SelectedNode(s.Namespace+"-a"))
	data := s.fill("data", 1)
	for _, claim := range []*fixture.ClaimBuilder{fixture.Claim("data"), fixture.Claim("data").SelectedNode(s.Namespace + "-b")} {
		s.removeClaims("data")
		s.Claim(t, claim.Class(class))
		s.wantRebound(data)
	}
	if calls := drivers["b"].Calls("CreateVolume"); len(calls) > 0 {
		t.Errorf("the other node has called %v", calls)
	}
}
