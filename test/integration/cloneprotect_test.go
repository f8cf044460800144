package integration

// No test of this file is parallel. Their sources have no volume, so the controllers of any other test would release
// them, and count the requests as their own.

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/cloneprotect"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// outstanding reports an outstanding CreateVolume call for the source with the key.
type outstanding struct{ key atomic.Pointer[string] }

func (o *outstanding) ForSource(key string) bool {
	current := o.key.Load()
	return current != nil && *current == key
}

// runController runs a controller until the test ends.
func runController(t *testing.T, run func(stop, work context.Context) error) {
	t.Helper()
	stop, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- run(stop, context.WithoutCancel(stop)) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

// protectClones runs a controller that does not retry within the test: only events trigger its work. It handles the sources of all
// namespaces.
func protectClones(t *testing.T, c *cluster.Clients, driver string) *cluster.Informers {
	t.Helper()
	caches := startInformers(t, c, driver)
	controller, err := cloneprotect.New(cloneprotect.Config{
		Claims: caches, Client: c.Core, Outstanding: &outstanding{}, Grants: caches.Grants, Threads: 1, Driver: driver, PV: caches.PV,
		RetryStart: time.Hour, RetryMax: time.Hour,
	})
	if err != nil {
		t.Fatal(err)
	}
	runController(t, controller.Run)
	return caches
}

// cloneSource is a claim with the finalizer that the provisioner sets on sources of clones.
type cloneSource struct {
	*testing.T
	clients *cluster.Clients
	ns      string
	source  *corev1.PersistentVolumeClaim
}

func newCloneSource(t *testing.T, c *cluster.Clients) *cloneSource {
	t.Helper()
	ns := newNamespace(t, c.Core)
	origin := fixture.Claim("src").Namespace(ns).Class(ns).For(ns).Finalizer(wellknown.FinalizerCloneSource).Obj()
	return &cloneSource{T: t, clients: c, ns: ns, source: createClaim(t, c, origin)}
}

func (w *cloneSource) deleteClaim(claim *corev1.PersistentVolumeClaim) {
	w.Helper()
	if err := w.clients.Core.CoreV1().PersistentVolumeClaims(claim.Namespace).Delete(w.Context(), claim.Name, metav1.DeleteOptions{}); err != nil {
		w.Fatal(err)
	}
}

// isGone reports whether the source is deleted.
func (w *cloneSource) isGone() bool {
	live, err := w.clients.Core.CoreV1().PersistentVolumeClaims(w.ns).Get(w.Context(), "src", metav1.GetOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		w.Fatal(err)
	}
	return err != nil || live.UID != w.source.UID
}

// waitProtected waits until the source has only our finalizer left, and fails the test if the source is deleted.
func (w *cloneSource) waitProtected() {
	w.Helper()
	await.Until(w.T, "only our finalizer is left", func() bool {
		live, err := w.clients.Core.CoreV1().PersistentVolumeClaims(w.ns).Get(w.Context(), "src", metav1.GetOptions{})
		if err != nil {
			w.Fatalf("the source was deleted while a clone needs it: %v", err)
		}
		return live.DeletionTimestamp != nil && slices.Equal(live.Finalizers, []string{wellknown.FinalizerCloneSource})
	})
	// That the controller does nothing cannot be awaited. An incorrect one would release the source within this time.
	time.Sleep(200 * time.Millisecond)
	if w.isGone() {
		w.Fatal("the source was deleted while a clone needs it")
	}
}

// bind creates a PersistentVolume for the claim, which kube-controller-manager then binds.
func (w *cloneSource) bind(claim *corev1.PersistentVolumeClaim) {
	w.Helper()
	pv := fixture.PV("pv-" + string(claim.UID)).Driver("driver").Class(w.ns).BoundTo(claim).Obj()
	controlplane.Create(w.T, w.clients.Core.CoreV1().PersistentVolumes().Create, pv)
}

// The source of a clone is deleted during the clone. It stays until the clone is bound.
func TestSourceIsReleasedWhenItsCloneIsBound(t *testing.T) {
	c := newClients(t)
	w := newCloneSource(t, c)
	protectClones(t, c, w.ns)
	clone := createClaim(t, c, fixture.Claim("clone").Namespace(w.ns).Class(w.ns).For(w.ns).FromClaim("src").Obj())
	w.deleteClaim(w.source)
	w.waitProtected()
	w.bind(clone)
	await.Until(t, "the source is deleted", w.isGone)
}

// A source with two clones, one of another driver, stays until the first is bound and the second is deleted.
func TestSourceWaitsForItsLastClone(t *testing.T) {
	c := newClients(t)
	w := newCloneSource(t, c)
	protectClones(t, c, w.ns)
	first := createClaim(t, c, fixture.Claim("first").Namespace(w.ns).Class(w.ns).For(w.ns).FromClaim("src").Obj())
	second := createClaim(t, c, fixture.Claim("second").Namespace(w.ns).Class(w.ns).For("other").FromClaim("src").Obj())
	w.deleteClaim(w.source)
	w.waitProtected()
	w.bind(first)
	w.waitProtected()
	w.deleteClaim(second)
	await.Until(t, "the source is deleted", w.isGone)
}

// A clone in another namespace with a ReferenceGrant protects its source, too.
func TestSourceWaitsForACloneInAnotherNamespace(t *testing.T) {
	c := newClients(t)
	w := newCloneSource(t, c)
	otherNamespace := newNamespace(t, c.Core)
	caches := protectClones(t, c, w.ns)
	controlplane.Shared(t).Grant(t, w.ns, otherNamespace)
	await.Until(t, "grant cached", func() bool {
		grants, err := caches.Grants(w.ns)
		return err == nil && len(grants) == 1
	})
	clone := createClaim(t, c, fixture.Claim("src").Namespace(otherNamespace).Class(w.ns).For(w.ns).FromAbroad("", wellknown.KindClaim, w.ns, "src").Obj())
	w.deleteClaim(w.source)
	w.waitProtected()
	w.bind(clone)
	await.Until(t, "the source is deleted", w.isGone)
}

// A controller that starts after the deletion releases the source.
func TestSourceIsReleasedAfterARestart(t *testing.T) {
	c := newClients(t)
	w := newCloneSource(t, c)
	w.deleteClaim(w.source)
	w.waitProtected()
	protectClones(t, c, w.ns)
	await.Until(t, "the source is deleted", w.isGone)
}

// If the claim of a clone is deleted during CreateVolume, the source stays until the call has ended.
func TestSourceWaitsForACreateWithoutAClaim(t *testing.T) {
	c := newClients(t)
	w := newCloneSource(t, c)
	creates := &outstanding{}
	key := source.ClaimKey(w.ns, "src")
	creates.key.Store(&key)
	caches := startInformers(t, c, w.ns)
	controller, err := cloneprotect.New(cloneprotect.Config{
		Claims: caches, Client: c.Core, Outstanding: creates, Grants: caches.Grants, Threads: 1, Driver: w.ns, PV: caches.PV,
		RetryStart: 10 * time.Millisecond, RetryMax: time.Hour,
	})
	if err != nil {
		t.Fatal(err)
	}
	runController(t, controller.Run)
	w.deleteClaim(w.source)
	w.waitProtected()
	creates.key.Store(nil)
	await.Until(t, "the source is deleted", w.isGone)
}

// Other finalizers stay, and so does our finalizer on a source that is not deleted.
func TestOnlyOurFinalizerIsRemoved(t *testing.T) {
	c := newClients(t)
	w := newCloneSource(t, c)
	protectClones(t, c, w.ns)
	held := createClaim(t, c, fixture.Claim("held").Namespace(w.ns).For(w.ns).Label("l", "m").
		Finalizer("example.com/other", wellknown.FinalizerCloneSource).Obj())
	w.deleteClaim(held)
	claims := c.Core.CoreV1().PersistentVolumeClaims(w.ns)
	await.Until(t, "our finalizer is removed", func() bool {
		live, err := claims.Get(t.Context(), "held", metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return slices.Equal(live.Finalizers, []string{"example.com/other"}) && live.Labels["l"] == "m"
	})
	if live, err := claims.Get(t.Context(), "src", metav1.GetOptions{}); err != nil || !slices.Contains(live.Finalizers, wellknown.FinalizerCloneSource) {
		t.Errorf("the source that is not deleted: %v, %v", live, err)
	}
}
