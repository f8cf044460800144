package integration

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/testing/protocmp"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// newSourceEnvironment creates an environment whose processes also release sources.
func newSourceEnvironment(t *testing.T, mem memdriver.Config, edit ...func(*fixture.ClassBuilder)) *driverEnvironment {
	t.Helper()
	g := newDriverEnvironment(t, mem, edit...)
	g.protectSources = true
	return g
}

// provisionSource creates a claim, waits until it is bound, and returns its PersistentVolume.
func (g *driverEnvironment) provisionSource(name string) *corev1.PersistentVolume {
	g.Helper()
	g.createClaim(g.assignedClaim(name))
	return g.waitBound(name)
}

// createSnapshot creates a ready snapshot of a claim's volume with that restore size.
func (g *driverEnvironment) createSnapshot(name, claim, size string) {
	g.Helper()
	pv := g.waitBound(claim)
	connection, err := grpc.NewClient("unix://"+g.driver.Socket(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		g.Fatal(err)
	}
	defer func() { _ = connection.Close() }()
	created, err := csi.NewControllerClient(connection).CreateSnapshot(g.Context(), &csi.CreateSnapshotRequest{Name: name, SourceVolumeId: pv.Spec.CSI.VolumeHandle})
	if err != nil {
		g.Fatal(err)
	}
	snapshots := g.clients.Snapshot.SnapshotV1()
	snapshot := controlplane.Create(g.T, snapshots.VolumeSnapshots(g.ns).Create, fixture.Snapshot(name).Namespace(g.ns).Of(claim).Obj())
	content := g.ns + "-" + name
	controlplane.Create(g.T, snapshots.VolumeSnapshotContents().Create,
		fixture.Content(content).Driver(g.ns).For(snapshot).Handle(created.GetSnapshot().GetSnapshotId()).Obj())
	contents, namespaced := snapshots.VolumeSnapshotContents(), snapshots.VolumeSnapshots(g.ns)
	if err := controlplane.Modify(g.Context(), content, contents.Get, contents.UpdateStatus, func(live *snapv1.VolumeSnapshotContent) {
		live.Status = fixture.Content(content).Handle(created.GetSnapshot().GetSnapshotId()).Obj().Status
	}); err != nil {
		g.Fatal(err)
	}
	if err := controlplane.Modify(g.Context(), name, namespaced.Get, namespaced.UpdateStatus, func(live *snapv1.VolumeSnapshot) {
		live.Status = fixture.Snapshot(name).Ready(content, size).Obj().Status
	}); err != nil {
		g.Fatal(err)
	}
}

// getSnapshot returns a snapshot from the API server; nil if it does not exist.
func (g *driverEnvironment) getSnapshot(name string) *snapv1.VolumeSnapshot {
	g.Helper()
	snapshot, err := g.clients.Snapshot.SnapshotV1().VolumeSnapshots(g.ns).Get(g.Context(), name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		g.Fatal(err)
	}
	return snapshot
}

func (g *driverEnvironment) deleteSnapshot(name string) {
	g.Helper()
	if err := g.clients.Snapshot.SnapshotV1().VolumeSnapshots(g.ns).Delete(g.Context(), name, metav1.DeleteOptions{}); err != nil {
		g.Fatal(err)
	}
}

func (g *driverEnvironment) snapshotProtected(name string) bool {
	g.Helper()
	snapshot := g.getSnapshot(name)
	return snapshot != nil && slices.Contains(snapshot.Finalizers, wellknown.FinalizerSnapshotSource)
}

func (g *driverEnvironment) claimProtected(name string) bool {
	g.Helper()
	claim := g.getClaim(name)
	return claim != nil && slices.Contains(claim.Finalizers, wellknown.FinalizerCloneSource)
}

// blockCreates blocks the next CreateVolume calls until release is called.
func (g *driverEnvironment) blockCreates(times int) (release func()) {
	rule, release := memdriver.Block("CreateVolume")
	rule.Times = times
	g.driver.Add(rule)
	g.Cleanup(release)
	return release
}

// The source of a clone is deleted during CreateVolume. It stays until the clone is bound.
func TestSourceIsDeletedDuringClone(t *testing.T) {
	t.Parallel()
	g := newSourceEnvironment(t, memdriver.Config{})
	g.startProcess()
	pv := g.provisionSource("src")
	release := g.blockCreates(1)
	g.createClaim(g.assignedClaim("clone").FromClaim("src"))
	call := g.waitStarted("CreateVolume", 2)[1]
	if got := call.Create().GetVolumeContentSource().GetVolume().GetVolumeId(); got != pv.Spec.CSI.VolumeHandle {
		t.Errorf("content source %q", got)
	}
	if !g.claimProtected("src") {
		t.Error("the source was not protected before the call")
	}
	g.deleteClaim("src")
	if g.getClaim("src") == nil {
		t.Fatal("the source was deleted during the clone")
	}
	release()
	g.waitBound("clone")
	await.Until(t, "the source is deleted", func() bool { return g.getClaim("src") == nil })
	g.deleteClaim("clone")
	g.waitEmpty()
}

// The call times out, and source and clone are deleted. The source stays until the next process has finished the operation.
func TestCloneAndSourceAreDeletedDuringClone(t *testing.T) {
	t.Parallel()
	g := newSourceEnvironment(t, memdriver.Config{})
	first := g.startProcess()
	g.provisionSource("src")
	remove := g.driver.Add(memdriver.FailLate("CreateVolume", codes.DeadlineExceeded, 0))
	g.createClaim(g.assignedClaim("clone").FromClaim("src"))
	await.Until(t, "operation recorded", func() bool { return g.hasOperation("clone") })
	g.deleteClaim("src")
	g.deleteClaim("clone")
	calls := g.countCreates()
	g.waitStarted("CreateVolume", calls+2) // retries continue while the source is terminating
	first.kill()
	if g.getClaim("src") == nil {
		t.Fatal("the source was deleted before the create has finished")
	}
	remove()
	g.startProcess()
	g.waitEmpty()
}

// A snapshot is deleted during a restore. It stays until the restore has finished, and all requests are equal.
func TestSnapshotIsDeletedDuringRestore(t *testing.T) {
	t.Parallel()
	g := newSourceEnvironment(t, memdriver.Config{})
	g.startProcess()
	g.provisionSource("src")
	g.createSnapshot("snap", "src", "1Gi")
	remove := g.driver.Add(memdriver.FailLate("CreateVolume", codes.DeadlineExceeded, 0))
	g.createClaim(g.assignedClaim("restored").FromSnapshot("snap"))
	g.waitEnded("CreateVolume", 2)
	if !g.snapshotProtected("snap") {
		t.Error("the snapshot was not protected before the call")
	}
	g.deleteSnapshot("snap")
	calls := g.countCreates()
	g.waitStarted("CreateVolume", calls+2)
	if g.getSnapshot("snap") == nil {
		t.Fatal("the snapshot was deleted during the restore")
	}
	remove()
	g.waitBound("restored")
	await.Until(t, "the snapshot is deleted", func() bool { return g.getSnapshot("snap") == nil })
	for _, call := range g.driver.Calls("CreateVolume")[2:] {
		if diff := cmp.Diff(g.driver.Calls("CreateVolume")[1].Request, call.Request, protocmp.Transform()); diff != "" {
			t.Fatalf("requests (-first +later):\n%s", diff)
		}
	}
	g.deleteClaim("restored")
	g.deleteClaim("src")
	g.waitEmpty()
}

// The claim and its snapshot are deleted during a restore. The snapshot goes at once, and the replay finds the volume.
func TestOrphanIsReplayedWithoutItsSnapshot(t *testing.T) {
	t.Parallel()
	g := newSourceEnvironment(t, memdriver.Config{})
	first := g.startProcess()
	g.provisionSource("src")
	g.createSnapshot("snap", "src", "1Gi")
	remove := g.driver.Add(memdriver.FailLate("CreateVolume", codes.DeadlineExceeded, 0))
	g.createClaim(g.assignedClaim("restored").FromSnapshot("snap"))
	g.waitEnded("CreateVolume", 2)
	g.deleteSnapshot("snap")
	g.deleteClaim("restored")
	await.Until(t, "the snapshot is deleted", func() bool { return g.getSnapshot("snap") == nil })
	if !g.hasOperation("restored") {
		t.Fatal("the operation has ended without an answer of the driver")
	}
	first.kill()
	remove()
	g.startProcess()
	g.deleteClaim("src")
	g.waitEmpty()
}

// The snapshot controller keeps a snapshot that is deleted while a Pending claim names it, by a finalizer of its own.
func TestSnapshotIsDeletedBeforeRestore(t *testing.T) {
	t.Parallel()
	g := newSourceEnvironment(t, memdriver.Config{})
	g.startProcess()
	g.provisionSource("src")
	g.createSnapshot("snap", "src", "1Gi")
	snapshots := g.clients.Snapshot.SnapshotV1().VolumeSnapshots(g.ns)
	if err := controlplane.Modify(t.Context(), "snap", snapshots.Get, snapshots.Update, func(snapshot *snapv1.VolumeSnapshot) {
		snapshot.Finalizers = []string{"snapshot.storage.kubernetes.io/volumesnapshot-as-source-protection"}
	}); err != nil {
		t.Fatal(err)
	}
	g.deleteSnapshot("snap")
	g.createClaim(g.assignedClaim("restored").FromSnapshot("snap"))
	g.waitBound("restored")
	if g.snapshotProtected("snap") {
		t.Error("the snapshot has got the finalizer")
	}
}

// A snapshot stays protected until all claims that restore it are bound.
func TestTwoClaimsFromOneSnapshot(t *testing.T) {
	t.Parallel()
	g := newSourceEnvironment(t, memdriver.Config{})
	g.startProcess()
	g.provisionSource("src")
	g.createSnapshot("snap", "src", "1Gi")
	failing := g.createClaim(g.assignedClaim("failing").FromSnapshot("other")) // its snapshot does not exist
	release := g.blockCreates(1)
	second := g.createClaim(g.assignedClaim("second").FromSnapshot("snap"))
	g.waitStarted("CreateVolume", 2)
	g.createClaim(g.assignedClaim("first").FromSnapshot("snap"))
	g.waitBound("first")
	g.deleteSnapshot("snap")
	if !g.snapshotProtected("snap") {
		t.Fatal("the snapshot is not protected while a claim is restored from it")
	}
	release()
	g.waitBound("second")
	await.Until(t, "the snapshot is deleted", func() bool { return g.getSnapshot("snap") == nil })
	g.waitForEvent(g.ns, second.UID, "ProvisioningSucceeded", "pvc-"+string(second.UID))
	g.waitForEvent(g.ns, failing.UID, "ProvisioningFailed", "other", "not found")
	for _, name := range []string{"first", "second", "failing", "src"} {
		g.deleteClaim(name)
	}
	g.waitEmpty()
}

// Clones and restores across namespaces need a ReferenceGrant. The snapshot is released at the end. Operations in progress
// continue when the grant is deleted.
func TestSourcesInAnotherNamespace(t *testing.T) {
	t.Parallel()
	g := newSourceEnvironment(t, memdriver.Config{})
	g.startProcess()
	otherNamespace := newNamespace(t, g.clients.Core)
	pv := g.provisionSource("src")
	g.createSnapshot("snap", "src", "1Gi")
	from := func(name string) *fixture.ClaimBuilder { return g.assignedClaim(name).Namespace(otherNamespace) }
	clone := g.createClaim(from("clone").FromAbroad("", wellknown.KindClaim, g.ns, "src"))
	restore := g.createClaim(from("restore").FromAbroad(wellknown.GroupSnapshot, wellknown.KindSnapshot, g.ns, "snap"))
	g.waitForEvent(otherNamespace, clone.UID, "ProvisioningFailed", g.ns+"/src", "PersistentVolumeClaim", otherNamespace+"/clone", "ReferenceGrant")
	g.waitForEvent(otherNamespace, restore.UID, "ProvisioningFailed", g.ns+"/snap", "VolumeSnapshot", otherNamespace+"/restore")
	if got := g.countCreates(); got != 1 {
		t.Fatalf("%d CreateVolume calls without a grant", got)
	}
	if g.claimProtected("src") || g.snapshotProtected("snap") {
		t.Error("a source was protected without a grant")
	}
	remove := g.driver.Add(memdriver.FailLate("CreateVolume", codes.DeadlineExceeded, 0))
	revoke := controlplane.Shared(t).Grant(t, g.ns, otherNamespace)
	await.Until(t, "both were called", func() bool {
		names := map[string]bool{}
		for _, call := range g.driver.Calls("CreateVolume")[1:] {
			names[call.Key] = true
		}
		return len(names) == 2
	})
	revoke()
	calls := g.countCreates()
	g.waitStarted("CreateVolume", calls+4)
	remove()
	other := &driverEnvironment{environment: &environment{T: g.T, clients: g.clients, ns: otherNamespace, events: g.events, requests: g.requests}, driver: g.driver}
	for _, name := range []string{"clone", "restore"} {
		other.waitBound(name)
	}
	await.Until(t, "the snapshot is released", func() bool { return !g.snapshotProtected("snap") })
	for _, call := range g.driver.Calls("CreateVolume")[1:] {
		source := call.Create().GetVolumeContentSource()
		if source.GetVolume().GetVolumeId() != pv.Spec.CSI.VolumeHandle && source.GetSnapshot().GetSnapshotId() == "" {
			t.Errorf("request %s has the source %v", call.Key, source)
		}
	}
	other.deleteClaim("clone")
	other.deleteClaim("restore")
	g.deleteClaim("src")
	g.waitEmpty()
	await.Until(t, "the claims in the other namespace are deleted", func() bool { return other.getClaim("clone") == nil && other.getClaim("restore") == nil })
}

// The process is killed between adding the finalizer to the source and the call. The next process continues. If the claim was deleted
// meanwhile, the source is released.
func TestKillBetweenProtectionAndCall(t *testing.T) {
	t.Parallel()
	for name, claimDeleted := range map[string]bool{"the claim stays": false, "the claim is deleted": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := newSourceEnvironment(t, memdriver.Config{})
			first := g.startProcess()
			g.provisionSource("src")
			g.createSnapshot("snap", "src", "1Gi")
			first.onResponse(func(r *http.Request, response *http.Response) {
				// The sweep may also update the snapshots of other tests.
				inOwnNamespace := strings.Contains(r.URL.Path, "/"+g.ns+"/")
				if inOwnNamespace && isRequest(http.MethodPut, "volumesnapshots")(r) && response.StatusCode == http.StatusOK {
					first.killed.Store(true)
					first.cancel()
				}
			})
			g.createClaim(g.assignedClaim("restored").FromSnapshot("snap"))
			await.Until(t, "the process is killed", first.killed.Load)
			first.kill()
			if !g.snapshotProtected("snap") || g.countCreates() != 1 {
				t.Fatalf("protected %v, %d calls: want protected and 1 call", g.snapshotProtected("snap"), g.countCreates())
			}
			if claimDeleted {
				g.deleteClaim("restored")
				await.Until(t, "the claim is deleted", func() bool { return g.getClaim("restored") == nil })
			}
			g.startProcess()
			if !claimDeleted {
				g.waitBound("restored")
				g.deleteClaim("restored")
			}
			await.Until(t, "the snapshot is released", func() bool { return !g.snapshotProtected("snap") })
			g.deleteSnapshot("snap")
			g.deleteClaim("src")
			g.waitEmpty()
			want := 2
			if claimDeleted {
				want = 1
			}
			if got := g.countCreates(); got != want {
				t.Errorf("%d CreateVolume calls, want %d", got, want)
			}
		})
	}
}

// Without the right to update snapshots, restores work without protection of the snapshot.
func TestWithoutTheRightToProtectSnapshots(t *testing.T) {
	t.Parallel()
	g := newSourceEnvironment(t, memdriver.Config{})
	g.withoutRight("update", "volumesnapshots")
	g.provisionSource("src")
	g.createSnapshot("snap", "src", "1Gi")
	g.createClaim(g.assignedClaim("restored").FromSnapshot("snap"))
	g.waitBound("restored")
	g.deleteClaim("restored")
	g.deleteClaim("src")
	g.waitEmpty()
}
