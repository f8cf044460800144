package integration

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/testing/protocmp"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// heldFinalizer keeps a deleted object until the test removes it.
const heldFinalizer = "example.com/held"

// The driver creates the volume but its response is lost, the process is killed, and the claim is deleted. The next process
// repeats the request, saves the PersistentVolume, and deletes it with the volume.
func TestCreateIsResumedAfterARestart(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{})
	g.driver.Add(memdriver.FailLate("CreateVolume", codes.DeadlineExceeded, 0))
	first := g.startProcess(func(cfg *kit.Setup) { cfg.RetryStart, cfg.RetryMax = time.Hour, time.Hour })
	claim := g.createClaim(g.assignedClaim("c").Annotation("tenants", "own").Label("l", "m"))
	g.waitEnded("CreateVolume", 1)
	if !g.hasOperation("c") {
		t.Fatal("the operation is in no Lease")
	}
	if live := g.getClaim("c"); live.ResourceVersion != claim.ResourceVersion {
		t.Errorf("the claim was written: %v", live.ObjectMeta)
	}
	first.kill()
	g.deleteClaim("c")
	g.driver.ClearRules()
	await.Until(t, "the claim is deleted", func() bool { return g.getClaim("c") == nil })
	g.startProcess()
	g.waitEmpty()
	calls := g.driver.Calls("CreateVolume")
	if len(calls) != 2 {
		t.Fatalf("%d CreateVolume calls, want 2", len(calls))
	}
	if diff := cmp.Diff(calls[0].Request, calls[1].Request, protocmp.Transform()); diff != "" {
		t.Errorf("requests (-before +after the restart):\n%s", diff)
	}
	if got := g.countDeletes(); got != 1 {
		t.Errorf("%d DeleteVolume calls, want 1", got)
	}
}

// The process is killed during the call. The next one resumes the operation.
func TestKillDuringACall(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{})
	rule, release := memdriver.Block("CreateVolume")
	rule.Times = 1
	g.driver.Add(rule)
	first := g.startProcess()
	g.createClaim(g.assignedClaim("c"))
	g.waitStarted("CreateVolume", 1)
	if !g.hasOperation("c") {
		t.Error("the call started before its operation was recorded")
	}
	first.kill()
	release() // the driver finishes the call
	g.deleteClaim("c")
	g.startProcess()
	g.waitEmpty()
}

// Provisioning does not write the claim, and writes Leases at most twice per claim.
func TestWritesPerOperation(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{})
	l := g.startProcess(func(cfg *kit.Setup) { cfg.CreateWorkers = 1 })
	const claims = 20
	for i := range claims {
		g.createClaim(g.assignedClaim(fmt.Sprint("c", i)))
	}
	for i := range claims {
		g.waitBound(fmt.Sprint("c", i))
	}
	if writes := l.requests.count(isClaimRequest("PUT", http.StatusOK)); writes != 0 {
		t.Errorf("%d writes of claims", writes)
	}
	await.Until(t, "all operations have ended", func() bool {
		records, err := operations.Reader{}.List(t.Context(), *operationsConfig(g.ns, "", g.clients))
		return err == nil && len(records) == 0
	})
	writes := l.requests.count(func(r request) bool { return r.verb == http.MethodPut && strings.Contains(r.path, "/leases/") })
	t.Logf("%d writes of Leases for %d claims", writes, claims)
	if writes > 2*claims {
		t.Errorf("%d writes of Leases for %d claims, want two each at most", writes, claims)
	}
}

// withoutRight starts a process that has all rights of a provisioner except one verb on one resource.
func (g *driverEnvironment) withoutRight(verb, resource string) *provisionerProcess {
	g.Helper()
	rule := func(resource, group string, verbs ...string) rbacv1.PolicyRule {
		return rbacv1.PolicyRule{APIGroups: []string{group}, Resources: []string{resource}, Verbs: verbs}
	}
	rules := []rbacv1.PolicyRule{
		rule("persistentvolumeclaims", "", "get", "list", "watch", "update"),
		rule("persistentvolumes", "", "get", "list", "watch", "create", "patch", "delete"),
		rule("storageclasses", "storage.k8s.io", "get", "list", "watch"),
		rule("volumeattachments", "storage.k8s.io", "get", "list", "watch"),
		rule("volumeattributesclasses", "storage.k8s.io", "get"),
		rule("secrets", "", "get"),
		rule("volumesnapshots", "snapshot.storage.k8s.io", "get", "list", "watch", "update"),
		rule("volumesnapshotcontents", "snapshot.storage.k8s.io", "get"),
		rule("referencegrants", "gateway.networking.k8s.io", "get", "list", "watch"),
		rule("leases", "coordination.k8s.io", "get", "create", "update"),
	}
	for i := range rules {
		if rules[i].Resources[0] == resource {
			rules[i].Verbs = slices.DeleteFunc(rules[i].Verbs, func(v string) bool { return v == verb })
		}
	}
	rbac := g.clients.Core.RbacV1()
	controlplane.Create(g.T, rbac.ClusterRoles().Create, &rbacv1.ClusterRole{Name: g.ns, Rules: rules})
	controlplane.Create(g.T, rbac.ClusterRoleBindings().Create, &rbacv1.ClusterRoleBinding{
		Name:     g.ns,
		Subjects: []rbacv1.Subject{serviceAccount(g.ns, "default")},
		RoleRef:  rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: g.ns},
	})
	waitForServiceAccount(g.T, g.clients.Core, g.ns)
	config, err := controlplane.Shared(g.T).ServiceAccountConfig(g.Context(), g.ns, "default")
	if err != nil {
		g.Fatal(err)
	}
	return g.startProcessAs(config)
}

// Without the right to create Leases volumes are provisioned without recorded operations, and metrics report that.
func TestWithoutTheRightToCreateLeases(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{})
	l := g.withoutRight("create", "leases")
	g.driver.Add(memdriver.FailLate("CreateVolume", codes.Aborted, 2))
	g.createClaim(g.assignedClaim("c"))
	g.waitBound("c")
	if l.metric("controller_operation_leases_enabled") != 0 || l.metric("controller_operations_unprotected_total") == 0 {
		t.Error("the metrics do not report unprotected operations")
	}
	g.deleteClaim("c")
	g.waitEmpty()
}

// If the API server rejects the Lease for another reason than RBAC, such as a quota or a webhook, the claim is served all the same,
// and gets an event. Recording resumes by itself.
func TestRejectedLeaseFailsOpen(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{})
	l := g.startProcess()
	l.setFault(http.StatusForbidden, metav1.StatusReasonForbidden, func(r *http.Request) bool {
		return r.Method != http.MethodGet && strings.Contains(r.URL.Path, "/leases")
	})
	claim := g.createClaim(g.assignedClaim("c"))
	g.waitForEvent(g.ns, claim.UID, "OperationNotRecorded", "injected Forbidden")
	g.waitBound("c")
	l.setFault(0, "", nil)
	await.Until(t, "operations are recorded again", func() bool { return l.metric("controller_operation_leases_enabled") == 1 })
}

// The claim is bound to another PersistentVolume during CreateVolume. The operation is finished, its PersistentVolume is saved,
// released by Kubernetes, and deleted.
func TestClaimIsBoundToAnotherPVDuringTheCall(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{})
	rule, release := memdriver.Block("CreateVolume")
	rule.Times, rule.Late, rule.Code = 1, true, codes.DeadlineExceeded
	g.driver.Add(rule)
	defer release()
	g.startProcess()
	claim := g.createClaim(g.assignedClaim("c"))
	g.waitStarted("CreateVolume", 1)
	other := fixture.PV(g.ns + "-other").Driver("other").Class(g.ns).BoundTo(claim).Policy(corev1.PersistentVolumeReclaimRetain).Obj()
	g.createPV(other)
	if pv := g.waitBound("c"); pv.Name != other.Name {
		t.Fatalf("bound to %s", pv.Name)
	}
	release()
	g.waitEnded("DeleteVolume", 1)
	await.Until(t, "our PersistentVolume and its volume are deleted", func() bool { return len(g.pvNames()) == 0 && len(g.driver.Volumes()) == 0 })
	await.Until(t, "operation ended", func() bool { return !g.hasOperation("c") })
	if pv := g.waitBound("c"); pv.Name != other.Name {
		t.Errorf("now bound to %s", pv.Name)
	}
	g.deletePV(other.Name)
}

// The finalizer of a pre-release is removed from claims, with any value of its annotation.
func TestMarkersOfPreReleasesAreRemoved(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{})
	g.startProcess()
	g.createClaim(g.assignedClaim("copied").Finalizer(wellknown.FinalizerProvisioningInProgress).
		Annotation(wellknown.AnnProvisioningInProgress, `{"v":1,"uid":"5c5e8c0e-0000-0000-0000-000000000000","driver":"`+g.ns+`"}`))
	g.createClaim(g.assignedClaim("made-up").Finalizer(wellknown.FinalizerProvisioningInProgress).Annotation(wellknown.AnnProvisioningInProgress, "yes"))
	g.createClaim(g.assignedClaim("bare").Finalizer(wellknown.FinalizerProvisioningInProgress))
	for _, name := range []string{"copied", "made-up", "bare"} {
		g.waitBound(name)
		await.Until(t, "finalizer of "+name+" is removed", func() bool {
			return !slices.Contains(g.getClaim(name).Finalizers, wellknown.FinalizerProvisioningInProgress)
		})
		g.deleteClaim(name)
	}
	g.waitEmpty()
}

// The class that names the secret is deleted before the restart. The operation is not resumed, and the claim gets an event. An
// administrator can end the operation with an annotation on its Lease.
func TestForgetAStuckOperation(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{}, withSecret("s"))
	controlplane.Create(t, g.clients.Core.CoreV1().Secrets(g.ns).Create, fixture.Secret(g.ns, "s", nil))
	g.driver.Add(memdriver.FailLate("CreateVolume", codes.DeadlineExceeded, 0))
	first := g.startProcess(func(cfg *kit.Setup) { cfg.RetryStart, cfg.RetryMax = time.Hour, time.Hour })
	claim := g.createClaim(g.assignedClaim("c"))
	g.waitEnded("CreateVolume", 1)
	first.kill()
	classes := g.clients.Core.StorageV1().StorageClasses()
	if err := classes.Delete(t.Context(), g.ns, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	g.startProcess()
	g.waitForEvent(g.ns, claim.UID, "ProvisioningFailed", g.ns, "pvc-"+string(claim.UID), "does not exist", "operations forget")
	if got := g.countCreates(); got != 1 {
		t.Errorf("%d CreateVolume calls, want the one from before", got)
	}
	// As the event suggests, the volume is removed manually, then the operation is forgotten. The claim gets a new volume.
	g.driver.Forget()
	g.driver.ClearRules()
	await.Until(t, "the Lease is annotated", func() bool {
		lease := g.operationLease("c")
		lease.Annotations[wellknown.AnnForgetOperation] = "true"
		_, err := g.clients.Lease.CoordinationV1().Leases(g.ns).Update(t.Context(), lease, metav1.UpdateOptions{})
		return err == nil
	})
	// The new request is written before its call, and that write finds the annotation.
	controlplane.Create(t, classes.Create, fixture.Class(g.ns).Provisioner(g.ns).Obj())
	g.waitForEvent(g.ns, claim.UID, "OperationForgotten", "pvc-"+string(claim.UID))
	g.waitBound("c")
	g.deleteClaim("c")
	g.waitEmpty()
}

// If the secret was deleted with the namespace, the claim goes, and its operation waits for the secret.
func TestMissingSecretBlocksNoDeletion(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{}, withSecret("s"))
	secrets := g.clients.Core.CoreV1().Secrets(g.ns)
	controlplane.Create(t, secrets.Create, fixture.Secret(g.ns, "s", map[string]string{"key": "value"}))
	g.driver.Add(memdriver.FailLate("CreateVolume", codes.DeadlineExceeded, 0))
	first := g.startProcess(func(cfg *kit.Setup) { cfg.RetryStart, cfg.RetryMax = time.Hour, time.Hour })
	g.createClaim(g.assignedClaim("c"))
	g.waitEnded("CreateVolume", 1)
	first.kill()
	g.driver.ClearRules()
	if err := secrets.Delete(t.Context(), "s", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	uid := g.getClaim("c").UID
	g.deleteClaim("c")
	await.Until(t, "the claim is gone", func() bool { return g.getClaim("c") == nil })
	g.startProcess()
	g.waitForEvent(g.ns, uid, "ProvisioningFailed", "read provisioner secret s")
	controlplane.Create(t, secrets.Create, fixture.Secret(g.ns, "s", map[string]string{"key": "value"}))
	g.waitEmpty()
	calls := g.driver.Calls("CreateVolume")
	if len(calls) != 2 || len(calls[1].SecretKeys) != 1 {
		t.Errorf("calls %v, want a second one with the secret", calls)
	}
}

// A stop waits for the call in flight and saves its PersistentVolume. The next process does not call the driver.
func TestStopSavesTheVolumeInFlight(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{})
	rule, release := memdriver.Block("CreateVolume")
	g.driver.Add(rule)
	l := g.startProcess()
	claim := g.createClaim(g.assignedClaim("c"))
	g.waitStarted("CreateVolume", 1)
	l.stop()
	release()
	l.terminate()
	if pv := g.getPV("pvc-" + string(claim.UID)); pv == nil {
		t.Error("the volume has no PersistentVolume")
	}
	if g.hasOperation("c") {
		t.Error("the operation has not ended")
	}
	g.startProcess()
	g.waitBound("c")
	if got := g.countCreates(); got != 1 {
		t.Errorf("%d CreateVolume calls, want 1", got)
	}
}

// The claim is deleted and its operation is not recorded, so only this process knows the volume. A stop finishes the operation.
func TestStopFinishesTheVolumeOfADeletedClaim(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{})
	remove := g.driver.Add(memdriver.FailLate("CreateVolume", codes.DeadlineExceeded, 0))
	l := g.startProcess(func(cfg *kit.Setup) {
		cfg.Operations.ReadOnly = true
		cfg.RetryStart = time.Hour
		cfg.RetryMax = time.Hour
	})
	claim := g.createClaim(g.assignedClaim("c"))
	g.waitEnded("CreateVolume", 1)
	g.deleteClaim("c")
	await.Until(t, "claim is deleted", func() bool { return g.getClaim("c") == nil && l.caches.ClaimByUID(claim.UID) == nil })
	remove()
	l.terminate()
	if g.getPV("pvc-"+string(claim.UID)) == nil {
		t.Error("the volume has no PersistentVolume")
	}
	g.startProcess()
	g.waitEmpty()
}
