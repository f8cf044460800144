package integration

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// One claim is provisioned and deleted. The test checks events, calls, API requests and metrics.
func TestProvisionAndDelete(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{})
	l := g.startProcess()
	claim := g.createClaim(g.assignedClaim("c"))
	pv := g.waitBound("c")
	if want := "pvc-" + string(claim.UID); pv.Name != want || pv.Spec.CSI.VolumeHandle == "" || pv.Spec.ClaimRef.UID != claim.UID {
		t.Errorf("PersistentVolume %s %+v", pv.Name, pv.Spec)
	}
	g.waitForEvent(g.ns, claim.UID, "Provisioning", g.ns+"/c")
	g.waitForEvent(g.ns, claim.UID, "ProvisioningSucceeded", pv.Name)
	g.deleteClaim("c")
	g.waitEmpty()
	if g.countCreates() != 1 || g.countDeletes() != 1 {
		t.Errorf("%d CreateVolume and %d DeleteVolume calls, want one each", g.countCreates(), g.countDeletes())
	}
	for verb, want := range map[string]int{http.MethodPost: 1, http.MethodDelete: 1, http.MethodPatch: 1, http.MethodPut: 0} {
		await.Until(t, fmt.Sprintf("%d requests %s of PersistentVolumes", want, verb), func() bool {
			return l.requests.count(func(r request) bool { return r.verb == verb && strings.Contains(r.path, "/persistentvolumes") }) == want
		})
	}
	if events := g.eventsOf("default", pv.UID); len(events) != 0 {
		t.Errorf("events about an ordinary deletion: %v", events)
	}
	for metric, want := range map[string]float64{
		"controller_persistentvolumeclaim_provision_total": 1, "controller_persistentvolumeclaim_provision_failed_total": 0,
		"controller_persistentvolume_delete_total": 1, "controller_persistentvolume_delete_failed_total": 0,
	} {
		// The deletion is counted after the object is deleted.
		await.Until(t, metric, func() bool { return l.metric(metric) == want })
	}
}

// Claims are created and deleted repeatedly with the same names. Nothing leaks, and each volume is deleted once.
func TestClaimsAreDeletedImmediately(t *testing.T) {
	t.Parallel()
	controlplane.Long(t, "thirty claims")
	g := newDriverEnvironment(t, memdriver.Config{})
	g.startProcess()
	const rounds, names = 6, 5
	for round := range rounds {
		for i := range names {
			name := fmt.Sprintf("c%d", i)
			await.Until(t, "name free", func() bool { return g.getClaim(name) == nil })
			g.createClaim(g.assignedClaim(name))
			if round%2 == 0 {
				g.waitBound(name)
			}
			g.deleteClaim(name)
		}
	}
	g.waitEmpty()
	byID := map[string]int{}
	for _, call := range g.driver.Calls("DeleteVolume") {
		byID[call.Key]++
	}
	for id, n := range byID {
		if n != 1 {
			t.Errorf("volume %s was deleted %d times", id, n)
		}
	}
	for _, call := range g.driver.Calls("CreateVolume", "DeleteVolume") {
		if len(call.Overlaps) != 0 {
			t.Errorf("overlapping calls: %s", call)
		}
	}
}

// Without the right to patch PersistentVolumes new ones get no finalizer, so that they can be deleted.
func TestWithoutTheRightToPatchPVs(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{})
	l := g.withoutRight("patch", "persistentvolumes")
	g.createClaim(g.assignedClaim("c"))
	if pv := g.waitBound("c"); slices.Contains(pv.Finalizers, wellknown.FinalizerPV) {
		t.Error("the PersistentVolume has our finalizer")
	}
	g.deleteClaim("c")
	g.waitEmpty()
	if got := g.countDeletes(); got != 1 {
		t.Errorf("%d DeleteVolume calls, want 1", got)
	}
	if got := l.requests.count(func(r request) bool { return r.verb == http.MethodPatch && r.code == http.StatusForbidden }); got != 0 {
		t.Errorf("%d patches were forbidden, want none", got)
	}
}

// Statically provisioned PersistentVolumes have our finalizer only with the reclaim policy Delete.
func TestFinalizersFollowTheReclaimPolicy(t *testing.T) {
	t.Parallel()
	controlplane.Shared(t).Require(t, controlplane.StaticDeletion)
	g := newDriverEnvironment(t, memdriver.Config{})
	g.startProcess()
	has := func(name string) func() bool {
		return func() bool {
			pv := g.getPV(name)
			return pv != nil && slices.Contains(pv.Finalizers, wellknown.FinalizerPV)
		}
	}
	lacks := func(name string) func() bool { return func() bool { return !has(name)() } }
	policy := func(name string, policy corev1.PersistentVolumeReclaimPolicy) {
		t.Helper()
		pvs := g.clients.Core.CoreV1().PersistentVolumes()
		if err := controlplane.Modify(t.Context(), name, pvs.Get, pvs.Update, func(pv *corev1.PersistentVolume) {
			pv.Spec.PersistentVolumeReclaimPolicy = policy
		}); err != nil {
			t.Fatal(err)
		}
	}
	static := g.ns + "-static"
	claim := g.createClaim(g.claim("static").Class("none").Annotation("x", "y"))
	g.createPV(fixture.PV(static).Driver(g.ns).Class("none").BoundTo(claim).Obj())
	g.waitBound("static")
	await.Until(t, "a bound volume gets our finalizer", has(static))
	policy(static, corev1.PersistentVolumeReclaimRetain)
	await.Until(t, "and loses it with Retain", lacks(static))
	policy(static, corev1.PersistentVolumeReclaimDelete)
	await.Until(t, "and gets it again", has(static))
	g.deleteClaim("static")
	calls := g.waitEnded("DeleteVolume", 1)
	if calls[0].Key != "handle-"+static {
		t.Errorf("deleted %s", calls[0].Key)
	}
	g.waitEmpty()

	// A bound PersistentVolume that is deleted before its claim stays until the claim is deleted.
	g.createClaim(g.assignedClaim("c"))
	pv := g.waitBound("c")
	g.deletePV(pv.Name)
	g.deleteClaim("c")
	g.waitEmpty()
	if got := g.countDeletes(); got != 2 {
		t.Errorf("%d DeleteVolume calls, want 2", got)
	}
}

// A terminating PersistentVolume with our finalizer is deleted in any phase.
func TestTerminatingPVsAreDeleted(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{})
	gone := fixture.Claim("gone").Namespace(g.ns).UID("11111111-1111-1111-1111-111111111111").Obj()
	for name, pv := range map[string]*fixture.PVBuilder{
		"failed":    fixture.PV(g.ns + "-failed").ProvisionedBy(g.ns).Class(g.ns).BoundTo(gone),
		"available": fixture.PV(g.ns + "-available").ProvisionedBy(g.ns).Class(g.ns),
	} {
		created := g.createPV(pv.Obj())
		if name == "failed" {
			pvs := g.clients.Core.CoreV1().PersistentVolumes()
			if err := controlplane.Modify(t.Context(), created.Name, pvs.Get, pvs.UpdateStatus, func(live *corev1.PersistentVolume) {
				live.Status.Phase = corev1.VolumeFailed
			}); err != nil {
				t.Fatal(err)
			}
		}
		g.deletePV(created.Name)
	}
	g.startProcess()
	g.waitEmpty()
	if got := g.countDeletes(); got != 1 {
		t.Errorf("%d DeleteVolume calls, want the one of the failed PersistentVolume", got)
	}
}

// An attached volume is not deleted. The deletion of its VolumeAttachment triggers that, without backoff or a counted failure.
func TestDetachTriggersDeletion(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{})
	l := g.startProcess(func(cfg *kit.Setup) { cfg.RetryStart, cfg.RetryMax = time.Hour, time.Hour })
	g.createClaim(g.assignedClaim("c"))
	pv := g.waitBound("c")
	detach := g.attach(pv, "node-7")
	await.Until(t, "attachment cached", func() bool { return len(l.caches.AttachmentsOf(pv.Name)) == 1 })
	g.deleteClaim("c")
	g.waitForEvent("default", pv.UID, "VolumeDelete", pv.Name, "is still attached to node node-7")
	if got := g.countDeletes(); got != 0 {
		t.Fatalf("%d DeleteVolume calls of an attached volume", got)
	}
	detach()
	g.waitEmpty()
	if got := l.metric("controller_persistentvolume_delete_failed_total"); got != 0 {
		t.Errorf("%v failures counted", got)
	}
}

// If reading the secret fails, the volume is not deleted until it succeeds. If the secret does not exist, the volume is deleted
// without it.
func TestDeletionSecrets(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{}, withSecret("${pvc.name}"))
	l := g.startProcess()
	secrets := g.clients.Core.CoreV1().Secrets(g.ns)
	pvs := map[string]*corev1.PersistentVolume{}
	for _, name := range []string{"failing", "missing"} {
		controlplane.Create(t, secrets.Create, fixture.Secret(g.ns, name, map[string]string{"key": "value"}))
		g.createClaim(g.assignedClaim(name))
		pvs[name] = g.waitBound(name)
	}
	if err := secrets.Delete(t.Context(), "missing", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	l.setFault(http.StatusInternalServerError, metav1.StatusReasonInternalError, func(r *http.Request) bool {
		return isRequest(http.MethodGet, "secrets")(r) && strings.HasSuffix(r.URL.Path, "/failing")
	})
	g.deleteClaim("failing")
	g.waitForEvent("default", pvs["failing"].UID, "VolumeFailedDelete", "failing", "injected InternalError")
	g.deleteClaim("missing")
	calls := g.waitEnded("DeleteVolume", 1)
	if calls[0].Key != pvs["missing"].Spec.CSI.VolumeHandle || len(calls[0].SecretKeys) != 0 {
		t.Errorf("deleted %s", calls[0])
	}
	l.setFault(0, "", nil)
	g.waitEmpty()
	if calls := g.driver.Calls("DeleteVolume"); len(calls) != 2 || !slices.Equal(calls[1].SecretKeys, []string{"key"}) {
		t.Errorf("calls %v, want one with the secret", calls)
	}
}

// With --deletion-secret-namespaces an annotation cannot refer to secrets in other namespaces.
func TestDeletionSecretNamespaces(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{})
	g.startProcess(func(cfg *kit.Setup) { cfg.Settings.DeletionSecretNamespaces = []string{"storage"} })
	controlplane.Create(t, g.clients.Core.CoreV1().Secrets(g.ns).Create, fixture.Secret(g.ns, "s", map[string]string{"key": "value"}))
	g.createClaim(g.assignedClaim("c"))
	pv := g.waitBound("c")
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:"s",%q:%q}}}`, wellknown.AnnDeletionSecretName, wellknown.AnnDeletionSecretNamespace, g.ns)
	if _, err := g.clients.Core.CoreV1().PersistentVolumes().Patch(t.Context(), pv.Name, "application/merge-patch+json", patch, metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	g.deleteClaim("c")
	g.waitForEvent("default", pv.UID, "VolumeFailedDelete", g.ns+"/s", "--deletion-secret-namespaces")
	g.waitEmpty()
	if calls := g.driver.Calls("DeleteVolume"); len(calls) != 1 || len(calls[0].SecretKeys) != 0 {
		t.Errorf("calls %v, want one without secrets", calls)
	}
}

// A claim is provisioned once, also with other options for volume names.
func TestVolumeNameOptions(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{})
	g.startProcess(func(cfg *kit.Setup) {
		cfg.Settings.VolumeNamePrefix, cfg.Settings.VolumeNameUUIDLength = "foo", 8
	})
	claim := g.createClaim(g.assignedClaim("c"))
	name := "foo-" + strings.ReplaceAll(string(claim.UID), "-", "")[:8]
	await.Until(t, "PersistentVolume saved", func() bool { return g.getPV(name) != nil })
	for i := range 5 {
		g.updateClaim("c", func(claim *corev1.PersistentVolumeClaim) bool {
			claim.Annotations["touched"] = fmt.Sprint(i)
			return true
		})
	}
	if pv := g.waitBound("c"); pv.Name != name {
		t.Errorf("PersistentVolume %s, want %s", pv.Name, name)
	}
	if got := g.countCreates(); got != 1 {
		t.Errorf("%d CreateVolume calls, want 1", got)
	}
	g.deleteClaim("c")
	g.waitEmpty()
}

// Short volume names may collide. The second claim gets an event, and the driver is not called.
func TestVolumeNameCollisions(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{})
	g.startProcess(func(cfg *kit.Setup) { cfg.Settings.VolumeNameUUIDLength = 1 })
	// Sixteen names for seventeen claims.
	const n = 17
	claims := map[string]*corev1.PersistentVolumeClaim{}
	for i := range n {
		name := fmt.Sprintf("c%02d", i)
		claims[name] = g.createClaim(g.assignedClaim(name))
	}
	var bound, failed int
	await.Until(t, "each claim is bound or has an event", func() bool {
		bound, failed = 0, 0
		for name, claim := range claims {
			switch {
			case g.getClaim(name).Status.Phase == corev1.ClaimBound:
				bound++
			case slices.ContainsFunc(g.writtenEventsOf(g.ns, claim.UID), func(line string) bool {
				return strings.HasPrefix(line, "ProvisioningFailed") && (strings.Contains(line, "another PVC") || strings.Contains(line, "in use"))
			}):
				failed++
			}
		}
		return bound+failed == n
	})
	if failed == 0 || len(g.driver.Volumes()) != bound {
		t.Errorf("%d bound, %d failed, %d volumes", bound, failed, len(g.driver.Volumes()))
	}
	for name := range claims {
		g.deleteClaim(name)
	}
	g.waitEmpty()
}
