package integration

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// rejectPVs makes the API server reject new PersistentVolumes of the driver until allow is called.
func (g *driverEnvironment) rejectPVs() (allow func()) {
	g.Helper()
	controlplane.Shared(g.T).Require(g.T, controlplane.AdmissionPolicies)
	registration := g.clients.Core.AdmissionregistrationV1()
	policy := &admissionv1.ValidatingAdmissionPolicy{
		Name: g.ns,
		Spec: admissionv1.ValidatingAdmissionPolicySpec{
			MatchConstraints: &admissionv1.MatchResources{ResourceRules: []admissionv1.NamedRuleWithOperations{{
				Operations: []admissionv1.OperationType{admissionv1.Create},
				APIGroups:  []string{""}, APIVersions: []string{"v1"}, Resources: []string{"persistentvolumes"},
			}}},
			Validations: []admissionv1.Validation{{
				Expression: `!has(object.spec.csi) || object.spec.csi.driver != "` + g.ns + `"`, Message: "rejected by the test",
			}},
		},
	}
	controlplane.Create(g.T, registration.ValidatingAdmissionPolicies().Create, policy)
	binding := &admissionv1.ValidatingAdmissionPolicyBinding{
		Name: g.ns,
		Spec: admissionv1.ValidatingAdmissionPolicyBindingSpec{PolicyName: g.ns, ValidationActions: []admissionv1.ValidationAction{admissionv1.Deny}},
	}
	controlplane.Create(g.T, registration.ValidatingAdmissionPolicyBindings().Create, binding)
	await.Until(g.T, "the policy is effective", func() bool {
		probe := fixture.PV(g.ns + "-probe").Driver(g.ns).Obj()
		_, err := g.clients.Core.CoreV1().PersistentVolumes().Create(g.Context(), probe, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		return err != nil
	})
	allow = func() {
		ctx := context.WithoutCancel(g.Context())
		_ = registration.ValidatingAdmissionPolicyBindings().Delete(ctx, g.ns, metav1.DeleteOptions{})
		_ = registration.ValidatingAdmissionPolicies().Delete(ctx, g.ns, metav1.DeleteOptions{})
	}
	g.Cleanup(allow)
	return allow
}

// A PersistentVolume that the API server rejects causes an event and is counted. If the claim is deleted, so is its volume;
// otherwise the PersistentVolume is saved when the API server accepts it.
func TestRejectedPV(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{})
	allow := g.rejectPVs()
	l := g.startProcess()
	deleted := g.createClaim(g.assignedClaim("deleted"))
	kept := g.createClaim(g.assignedClaim("kept"))
	for _, claim := range []*corev1.PersistentVolumeClaim{deleted, kept} {
		g.waitForEvent(g.ns, claim.UID, "ProvisioningFailed", "cannot be saved", "rejected by the test")
		await.Until(t, "operation recorded", func() bool { return g.hasOperation(claim.Name) })
	}
	await.Until(t, "both failures are counted", func() bool {
		return l.metric("controller_persistentvolume_save_failed_total") >= 2
	})
	g.deleteClaim("deleted")
	await.Until(t, "the claim is deleted", func() bool { return g.getClaim("deleted") == nil })
	g.waitEnded("DeleteVolume", 1)
	if volumes := g.driver.Volumes(); len(volumes) != 1 || volumes[0].Name != "pvc-"+string(kept.UID) {
		t.Errorf("volumes %v, want that of the other claim", volumes)
	}
	allow()
	g.waitBound("kept")
	await.Until(t, "operation ended", func() bool { return !g.hasOperation("kept") })
	if got := g.countCreates(); got != 2 {
		t.Errorf("%d CreateVolume calls, want one a claim", got)
	}
	g.deleteClaim("kept")
	g.waitEmpty()
}

// Another PersistentVolume has the name, of another driver or terminating. Ours is saved when that one is deleted.
func TestPVNameIsInUse(t *testing.T) {
	t.Parallel()
	for name, terminating := range map[string]bool{"another driver": false, "terminating": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := newDriverEnvironment(t, memdriver.Config{})
			rule, release := memdriver.Block("CreateVolume")
			g.driver.Add(rule)
			defer release()
			g.startProcess()
			claim := g.createClaim(g.assignedClaim("c"))
			g.waitStarted("CreateVolume", 1)
			pv := g.createPV(fixture.PV("pvc-" + string(claim.UID)).Driver("other").Class("other").Finalizer(heldFinalizer).Policy(corev1.PersistentVolumeReclaimRetain).Obj())
			if terminating {
				g.deletePV(pv.Name)
			}
			release()
			g.waitForEvent(g.ns, claim.UID, "ProvisioningFailed", "cannot be saved", "is for another volume")
			if !terminating {
				g.deletePV(pv.Name)
			}
			patch := []byte(`{"metadata":{"finalizers":null}}`)
			if _, err := g.clients.Core.CoreV1().PersistentVolumes().Patch(t.Context(), pv.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
				t.Fatal(err)
			}
			if got := g.waitBound("c"); got.UID == pv.UID || got.Spec.CSI.Driver != g.ns {
				t.Errorf("bound to %v", got)
			}
			if got := g.countCreates(); got != 1 {
				t.Errorf("%d CreateVolume calls, want 1", got)
			}
			g.deleteClaim("c")
			g.waitEmpty()
		})
	}
}

// An invalid response of the driver causes an event and no crash. The claim is provisioned after a valid response.
func TestInvalidDriverResponses(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		rule        memdriver.Rule
		edit        func(*kit.Setup)
		reason      string
		words       []string
		wantDeletes int
	}{
		"no volume":                 {memdriver.NoVolume(1), nil, "ProvisioningFailed", []string{"volume"}, 0},
		"no id":                     {memdriver.EmptyID(1), nil, "ProvisioningFailed", []string{"id"}, 0},
		"too small":                 {memdriver.Size(1, 1), nil, "ProvisioningFailed", []string{"less than requested capacity", "1073741824"}, 1},
		"an empty topology segment": {memdriver.EmptySegment(1), func(cfg *kit.Setup) { cfg.Settings.Capabilities.Topology = true }, "ProvisioningSucceeded", []string{"pvc-"}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := newDriverEnvironment(t, memdriver.Config{})
			g.driver.Add(tc.rule)
			g.startProcess(func(cfg *kit.Setup) {
				if tc.edit != nil {
					tc.edit(cfg)
				}
			})
			claim := g.createClaim(g.assignedClaim("c"))
			g.waitForEvent(g.ns, claim.UID, tc.reason, tc.words...)
			if pv := g.waitBound("c"); pv.Spec.NodeAffinity != nil {
				t.Errorf("node affinity %v", pv.Spec.NodeAffinity)
			}
			if got := g.countDeletes(); got != tc.wantDeletes {
				t.Errorf("%d DeleteVolume calls, want %d", got, tc.wantDeletes)
			}
			g.deleteClaim("c")
			g.waitEmpty()
		})
	}
}

// After InvalidArgument the same request is not repeated soon, but a changed one is sent immediately.
func TestCorrectedRequestIsRetriedSoon(t *testing.T) {
	t.Parallel()
	for name, correct := range map[string]func(g *driverEnvironment) error{
		"the secret": func(g *driverEnvironment) error {
			_, err := g.clients.Core.CoreV1().Secrets(g.ns).Update(g.Context(), fixture.Secret(g.ns, "s", map[string]string{"password": "good"}), metav1.UpdateOptions{})
			return err
		},
		"the claim": func(g *driverEnvironment) error {
			g.updateClaim("c", func(claim *corev1.PersistentVolumeClaim) bool {
				metav1.SetMetaDataAnnotation(&claim.ObjectMeta, "volume.kubernetes.io/tier", "1")
				return true
			})
			return nil
		},
		"the class": func(g *driverEnvironment) error {
			if err := g.clients.Core.StorageV1().StorageClasses().Delete(g.Context(), g.ns, metav1.DeleteOptions{}); err != nil {
				return err
			}
			class := fixture.Class(g.ns).Provisioner(g.ns)
			withSecret("s")(class)
			controlplane.Create(g.T, g.clients.Core.StorageV1().StorageClasses().Create, class.Obj())
			return nil
		},
		"the VolumeAttributesClass": func(g *driverEnvironment) error {
			controlplane.Shared(g.T).Require(g.T, controlplane.AttributesClasses)
			vac, err := g.clients.Core.StorageV1().VolumeAttributesClasses().Get(g.Context(), g.ns, metav1.GetOptions{})
			if err != nil {
				return err
			}
			vac.Labels = map[string]string{"changed": "yes"}
			_, err = g.clients.Core.StorageV1().VolumeAttributesClasses().Update(g.Context(), vac, metav1.UpdateOptions{})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := newDriverEnvironment(t, memdriver.Config{}, withSecret("s"))
			controlplane.Create(t, g.clients.Core.CoreV1().Secrets(g.ns).Create, fixture.Secret(g.ns, "s", map[string]string{"password": "bad"}))
			g.createAttributesClass()
			g.driver.Add(memdriver.Fail("CreateVolume", codes.InvalidArgument, 1))
			l := g.startProcess(func(cfg *kit.Setup) { cfg.RetryStart, cfg.RetryMax = 50*time.Millisecond, time.Hour })
			claim := g.createClaim(g.assignedClaim("c").AttributesClass(g.ns))
			g.waitForEvent(g.ns, claim.UID, "ProvisioningFailed", "infeasible", "InvalidArgument")
			// The next sync finds no change and makes no call.
			gets := l.requests.count(func(r request) bool { return strings.HasSuffix(r.path, "/secrets/s") })
			await.Until(t, "another sync", func() bool {
				return l.requests.count(func(r request) bool { return strings.HasSuffix(r.path, "/secrets/s") }) > gets
			})
			if got := g.countCreates(); got != 1 {
				t.Fatalf("%d CreateVolume calls before a change, want 1", got)
			}
			if err := correct(g); err != nil {
				t.Fatal(err)
			}
			g.waitBound("c")
			if got := g.countCreates(); got != 2 {
				t.Errorf("%d CreateVolume calls, want 2", got)
			}
			g.deleteClaim("c")
			g.waitEmpty()
		})
	}
}

// Without topology ResourceExhausted is retried like other errors, although the claim has a selected node.
func TestNoCapacity(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{}, lateBinding)
	g.driver.Add(memdriver.Fail("CreateVolume", codes.ResourceExhausted, 2))
	g.startProcess()
	claim := g.createClaim(g.assignedClaim("c").SelectedNode("node-1"))
	g.waitBound("c")
	if got := g.countCreates(); got != 3 {
		t.Errorf("%d CreateVolume calls, want 3", got)
	}
	g.waitForEvent(g.ns, claim.UID, "ProvisioningFailed", "ResourceExhausted")
	g.deleteClaim("c")
	g.waitEmpty()
}

// With topology ResourceExhausted removes the selected node and changes nothing else. The claim is provisioned for the next node.
func TestNoCapacityWithTopology(t *testing.T) {
	t.Parallel()
	g := newDriverEnvironment(t, memdriver.Config{}, lateBinding)
	g.driver.Add(memdriver.Fail("CreateVolume", codes.ResourceExhausted, 1))
	l := g.startProcess(func(cfg *kit.Setup) { cfg.Settings.Capabilities.Topology = true })
	g.createClaim(g.assignedClaim("c").SelectedNode("node-1").Annotation("tenants", "own"))
	await.Until(t, "the selected node is removed", func() bool { return g.getClaim("c").Annotations[wellknown.AnnSelectedNode] == "" })
	if live := g.getClaim("c"); live.Annotations["tenants"] != "own" {
		t.Errorf("annotations %v", live.Annotations)
	}
	if got := l.requests.count(isClaimRequest(http.MethodPut, http.StatusOK)); got != 1 {
		t.Errorf("%d writes of the claim, want 1", got)
	}
	if got := g.countCreates(); got != 1 {
		t.Errorf("%d CreateVolume calls, want 1 before another node is selected", got)
	}
	g.updateClaim("c", func(claim *corev1.PersistentVolumeClaim) bool {
		claim.Annotations[wellknown.AnnSelectedNode] = "node-2"
		return true
	})
	g.waitBound("c")
	g.deleteClaim("c")
	g.waitEmpty()
}
