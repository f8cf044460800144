package e2e

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// check returns the result and the cause of the check of that type.
func (e explanation) check(name string) (result, cause string) {
	for _, check := range e.Checks {
		if check.Type == name {
			return check.Result, check.Cause
		}
	}
	return "", ""
}

// Explain also reports causes outside of the sidecar's own checks: recorded failures, the driver, secrets and nodes.
func TestExplainPendingClaim(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		driver  memdriver.Config
		prepare func(s *environment)
		// running: the sidecar runs before explain; asSidecar: explain has the sidecar's rights.
		running, asSidecar bool
		answer             string // "" for any
		check              string
		result             string
		cause              string
		failure            string
	}{
		"the storage system is full": {
			running: true, failure: "told to fail",
			prepare: func(s *environment) {
				s.Driver.Add(memdriver.Fail("CreateVolume", codes.ResourceExhausted, 1000))
				s.Claim(s.t, fixture.Claim(explainedClaim).Class(s.Class(s.t, fixture.Class("c"))))
				s.Event(s.t, explainedClaim, "ProvisioningFailed")
			},
		},
		"the driver is not connected": {
			answer: "noDriver", check: "DriverConnected", result: "failed", cause: "driver",
			prepare: func(s *environment) {
				s.createExplainedClaim(fixture.Claim(explainedClaim).Class(s.Class(s.t, fixture.Class("c"))))
				s.Driver.Stop()
			},
		},
		"the secret is missing": {
			asSidecar: true, answer: "refuse", check: "SecretExists", result: "failed", cause: "does not exist",
			prepare: func(s *environment) {
				s.createExplainedClaim(fixture.Claim(explainedClaim).Class(s.Class(s.t, fixture.Class("c").
					Parameter(wellknown.ParamSecretName, "nosuch").Parameter(wellknown.ParamSecretNamespace, "${pvc.namespace}"))))
			},
		},
		"the zone has no nodes": {
			driver: memdriver.Config{Topology: map[string]string{zoneKey: "a"}},
			answer: "create", check: "TopologyHasNodes", result: "failed", cause: "missing-zone",
			prepare: func(s *environment) {
				s.createZones("a")
				s.createExplainedClaim(fixture.Claim(explainedClaim).Class(s.Class(s.t, fixture.Class("c").Allow(zoneKey, "missing-zone"))))
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, o := newExplainEnvironment(t, explainCase{driver: tc.driver})
			if tc.running {
				sidecar.Start(t, o)
			}
			tc.prepare(s)
			if tc.asSidecar {
				s.explainKubeconfig = o.Kubeconfig
			}
			e := s.explain(o, "--csi-address="+s.Driver.Socket(), explainedClaim)
			if result, cause := e.check(tc.check); (tc.answer != "" && e.Answer != tc.answer) || result != tc.result || !strings.Contains(cause, tc.cause) {
				t.Errorf("answer %q, %s %q because of %q", e.Answer, tc.check, result, cause)
			}
			if tc.failure != "" && (e.LastFailure == nil || !strings.Contains(e.LastFailure.Message, tc.failure) || e.LastFailure.Count < 1) {
				t.Errorf("last failure %+v", e.LastFailure)
			}
		})
	}
}

// If a claim does not exist, the error names a ResourceQuota that may have prevented its creation.
func TestExplainReportsAnExhaustedQuota(t *testing.T) {
	t.Parallel()
	s, o := newExplainEnvironment(t, explainCase{})
	quota := &corev1.ResourceQuota{Name: "few"}
	quota.Spec.Hard = corev1.ResourceList{"persistentvolumeclaims": resource.MustParse("0")}
	quota = cluster.Create(t, s.Client.CoreV1().ResourceQuotas(s.Namespace).Create, quota)
	quota.Status.Hard, quota.Status.Used = quota.Spec.Hard, quota.Spec.Hard // no controller of the test cluster sets the status
	must[*corev1.ResourceQuota](t)(s.Client.CoreV1().ResourceQuotas(s.Namespace).UpdateStatus(t.Context(), quota, metav1.UpdateOptions{}))
	o.Kubeconfig = createLimitedAccount(t, s.World, shippedRights(t, explainRights))
	code, _, stderr := runCommand(t, o, "explain", "--csi-address="+s.Driver.Socket(), "nosuch")
	if words := []string{"not found", "few", "persistentvolumeclaims"}; code != 1 || slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(stderr, word) }) {
		t.Errorf("exit code %d, stderr %q, want all of %q", code, stderr, words)
	}
}

// -A lists each unbound claim of the driver, and no bound ones.
func TestExplainAll(t *testing.T) {
	t.Parallel()
	s, o := newExplainEnvironment(t, explainCase{withSource: true})
	o.Kubeconfig = createLimitedAccount(t, s.World, shippedRights(t, explainRights))
	all := func(args ...string) string {
		code, stdout, stderr := runCommand(t, o, "explain", append(args, "-A", "--csi-address="+s.Driver.Socket())...)
		if code != 0 {
			t.Fatalf("exit code %d: %s", code, stderr)
		}
		return stdout
	}
	if got := all(); !strings.Contains(got, "No PVC of this driver is waiting") {
		t.Errorf("without claims: %s", got)
	}
	class := s.Class(t, fixture.Class("c"))
	for _, name := range []string{"one", "another"} {
		s.Claim(t, fixture.Claim(name).Class(class))
		s.waitForAnnotation(name, wellknown.AnnStorageProvisioner, true)
	}
	var got struct {
		Items []struct {
			Object struct{ Namespace, Name string }
			Answer string
		}
		Remaining int
	}
	if err := json.Unmarshal([]byte(all("-o", "json")), &got); err != nil {
		t.Fatal(err)
	}
	answers := map[string]string{}
	for _, item := range got.Items {
		answers[item.Object.Namespace+"/"+item.Object.Name] = item.Answer
	}
	if diff := cmp.Diff(map[string]string{s.Namespace + "/one": "create", s.Namespace + "/another": "create"}, answers); diff != "" || got.Remaining != 0 {
		t.Errorf("%d remaining, answers (-want +got):\n%s", got.Remaining, diff)
	}
	if table := all(); !strings.Contains(table, "one") || !strings.Contains(table, "another") || strings.Contains(table, sourceClaim) {
		t.Errorf("table: %s", table)
	}
}
