package integration

import (
	"errors"
	"slices"
	"testing"
	"time"

	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/snapshotprotect"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// snapshotSources is a namespace with snapshots of a driver with its name.
type snapshotSources struct {
	*testing.T
	clients  *cluster.Clients
	ns       string
	hasGrant bool // a ReferenceGrant for sources of ns exists
}

func newSnapshotSources(t *testing.T, c *cluster.Clients) *snapshotSources {
	t.Helper()
	return &snapshotSources{T: t, clients: c, ns: newNamespace(t, c.Core)}
}

// createSnapshot creates a snapshot with our finalizer, and its content unless driver is "". The finalizer is added last, because the
// controllers of other tests remove it from snapshots without a content.
func (w *snapshotSources) createSnapshot(name, driver string) {
	w.Helper()
	content := w.ns + "-" + name
	snapshots := w.clients.Snapshot.SnapshotV1().VolumeSnapshots(w.ns)
	created := controlplane.Create(w.T, snapshots.Create, fixture.Snapshot(name).Namespace(w.ns).Of("origin").
		Finalizer("example.com/other").Obj())
	if driver != "" {
		controlplane.Create(w.T, w.clients.Snapshot.SnapshotV1().VolumeSnapshotContents().Create, fixture.Content(content).Driver(driver).For(created).Handle("h").Obj())
	}
	ready := controlplane.Modify(w.Context(), name, snapshots.Get, snapshots.UpdateStatus, func(live *snapv1.VolumeSnapshot) {
		live.Status = fixture.Snapshot(name).Ready(content, "1Gi").Obj().Status
	})
	protected := controlplane.Modify(w.Context(), name, snapshots.Get, snapshots.Update, func(live *snapv1.VolumeSnapshot) {
		live.Finalizers = append(live.Finalizers, wellknown.FinalizerSnapshotSource)
	})
	if err := errors.Join(ready, protected); err != nil {
		w.Fatal(err)
	}
}

// isProtected reports whether the snapshot has our finalizer. Its other finalizer must remain.
func (w *snapshotSources) isProtected(name string) bool {
	w.Helper()
	live, err := w.clients.Snapshot.SnapshotV1().VolumeSnapshots(w.ns).Get(w.Context(), name, metav1.GetOptions{})
	if err != nil {
		w.Fatal(err)
	}
	if !slices.Contains(live.Finalizers, "example.com/other") || live.Status == nil {
		w.Errorf("other fields than our finalizer changed: %v", live)
	}
	return slices.Contains(live.Finalizers, wellknown.FinalizerSnapshotSource)
}

func (w *snapshotSources) deleteClaim(claim *corev1.PersistentVolumeClaim) {
	w.Helper()
	err := w.clients.Core.CoreV1().PersistentVolumeClaims(claim.Namespace).Delete(w.Context(), claim.Name, metav1.DeleteOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		w.Fatal(err)
	}
}

// startSweeping runs a controller with a sweep interval of 50 ms.
func (w *snapshotSources) startSweeping(driver string) {
	w.Helper()
	caches := startInformers(w.T, w.clients, driver)
	if w.hasGrant {
		await.Until(w.T, "grant cached", func() bool {
			grants, err := caches.Grants(w.ns)
			return err == nil && len(grants) == 1
		})
	}
	controller, err := snapshotprotect.New(snapshotprotect.Config{
		Claims: caches, Client: w.clients.Core, Snapshots: w.clients.Snapshot,
		Discovery: w.clients.Core.Discovery(), Driver: driver, Grants: caches.Grants, Interval: 50 * time.Millisecond,
	})
	if err != nil {
		w.Fatal(err)
	}
	runController(w.T, controller.Run)
}

// The sweep removes our finalizer from unused snapshots, and not from those in use or of other drivers.
// Not parallel: the controllers of any other test would release the snapshot without a content.
func TestOrphanedProtectionIsRemoved(t *testing.T) {
	w := newSnapshotSources(t, newClients(t))
	otherNamespace, ungranted := newNamespace(t, w.clients.Core), newNamespace(t, w.clients.Core)
	controlplane.Shared(t).Grant(t, w.ns, otherNamespace)
	w.hasGrant = true
	for _, name := range []string{"leftover", "used", "used-remotely", "named-remotely", "shared"} {
		w.createSnapshot(name, w.ns)
	}
	w.createSnapshot("foreign", "other")
	w.createSnapshot("contentless", "")
	claim := func(name, snapshot string) *corev1.PersistentVolumeClaim {
		return createClaim(t, w.clients, fixture.Claim(name).Namespace(w.ns).Class(w.ns).For(w.ns).FromSnapshot(snapshot).Obj())
	}
	used, first, second := claim("used", "used"), claim("first", "shared"), claim("second", "shared")
	remote := createClaim(t, w.clients, fixture.Claim("remote").Namespace(otherNamespace).Class(w.ns).For("other").
		FromAbroad(wellknown.GroupSnapshot, wellknown.KindSnapshot, w.ns, "used-remotely").Obj())
	createClaim(t, w.clients, fixture.Claim("remote").Namespace(ungranted).Class(w.ns).For("other").
		FromAbroad(wellknown.GroupSnapshot, wellknown.KindSnapshot, w.ns, "named-remotely").Obj())
	w.startSweeping(w.ns)

	await.Until(t, "leftover released", func() bool { return !w.isProtected("leftover") })
	await.Until(t, "contentless released", func() bool { return !w.isProtected("contentless") })
	await.Until(t, "snapshot that is named without a grant is released", func() bool { return !w.isProtected("named-remotely") })
	// Two claims restore one snapshot. It stays protected until both are bound.
	bind := (&cloneSource{T: t, clients: w.clients, ns: w.ns}).bind
	bind(first)
	await.Until(t, "first claim bound", func() bool {
		live, err := w.clients.Core.CoreV1().PersistentVolumeClaims(w.ns).Get(t.Context(), "first", metav1.GetOptions{})
		return err == nil && live.Status.Phase == corev1.ClaimBound
	})
	// When this snapshot is released, a complete sweep has passed.
	w.createSnapshot("later", w.ns)
	await.Until(t, "later released", func() bool { return !w.isProtected("later") })
	for _, name := range []string{"used", "used-remotely", "shared", "foreign"} {
		if !w.isProtected(name) {
			t.Errorf("snapshot %s was released", name)
		}
	}
	bind(second)
	w.deleteClaim(used)
	w.deleteClaim(remote)
	for _, name := range []string{"used", "used-remotely", "shared"} {
		await.Until(t, name+" released", func() bool { return !w.isProtected(name) })
	}
	if !w.isProtected("foreign") {
		t.Error("the snapshot of another driver was released")
	}
}

// A snapshot that is deleted during a restore stays protected until the claim is bound.
func TestSnapshotIsReleasedAfterTheRestore(t *testing.T) {
	t.Parallel()
	w := newSnapshotSources(t, newClients(t))
	w.createSnapshot("s", w.ns)
	claim := createClaim(t, w.clients, fixture.Claim("c").Namespace(w.ns).Class(w.ns).For(w.ns).FromSnapshot("s").Obj())
	if err := w.clients.Snapshot.SnapshotV1().VolumeSnapshots(w.ns).Delete(t.Context(), "s", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	w.startSweeping(w.ns)
	w.createSnapshot("leftover", w.ns)
	await.Until(t, "a sweep has passed", func() bool { return !w.isProtected("leftover") })
	if !w.isProtected("s") {
		t.Fatal("the snapshot was released during the restore")
	}
	(&cloneSource{T: t, clients: w.clients, ns: w.ns}).bind(claim)
	await.Until(t, "released after the restore", func() bool { return !w.isProtected("s") })
}
