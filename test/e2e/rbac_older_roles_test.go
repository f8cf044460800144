package e2e

import (
	"context"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// patchRule is the rule that the sidecar asks for if it cannot change the finalizers of PersistentVolumes.
const patchRule = `add the rule {apiGroups: [""], resources: [persistentvolumes], verbs: [patch]}`

// Roles for releases of external-provisioner before v5.0 do not grant patch on PersistentVolumes; some grant update.
// With each of these roles volumes are created and deleted, once each, and the sidecar stops without delay.
func TestRolesOfOlderReleases(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		verbs     string // granted to change persistentvolumes
		finalizer bool   // new PersistentVolumes have our finalizer, and it can be removed
		wantLog   string
	}{
		"patch":   {verbs: "patch", finalizer: true},
		"update":  {verbs: "update", finalizer: true, wantLog: "are changed with the verb update"},
		"neither": {wantLog: "new PersistentVolumes get none"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := features["base"]
			granted, _ := shippedRights(t, p.manifests...).without(func(right deploy.Right) bool {
				return right.Resource == "persistentvolumes" && right.Verb == "patch"
			})
			for verb := range strings.FieldsSeq(tc.verbs) {
				granted.cluster = append(granted.cluster, deploy.Right{Resource: "persistentvolumes", Verb: verb})
			}
			s := newEnvironment(t, p, granted, "--shutdown-drain-timeout=24h") // A stop that waits for the removal never ends.
			s.mustProvision("data")
			_, pv := s.Bound(t, "data")
			if got := slices.Contains(pv.Finalizers, wellknown.FinalizerPV); got != tc.finalizer {
				t.Errorf("the PersistentVolume has the finalizers %v", pv.Finalizers)
			}
			s.DeleteClaim(t, "data")
			s.Empty(t)
			s.checkReleasedPV(tc.finalizer)
			var ids []string
			for _, call := range s.Driver.Calls("DeleteVolume") {
				ids = append(ids, call.Key)
			}
			if slices.Sort(ids); len(ids) != 2 || ids[0] == ids[1] {
				t.Errorf("calls of DeleteVolume for %q, want one for each of two volumes", ids)
			}
			s.waitForLog(tc.wantLog)
			stopCleanly(t, s.sidecar)
		})
	}
}

// checkReleasedPV creates a PersistentVolume with our finalizer and a deleted claim. The sidecar deletes its volume. If it can remove
// the finalizer, the PersistentVolume must be deleted; otherwise it must get one event that names the missing rule.
func (s *environment) checkReleasedPV(deleted bool) {
	s.t.Helper()
	pv := fixture.PV(s.Namespace).ProvisionedBy(s.Driver.Name()).BoundTo(fixture.Claim("gone").Namespace(s.Namespace).UID("gone").Obj()).Obj()
	s.createPV(pv)
	if deleted {
		s.Empty(s.t)
		return
	}
	await.Eventually(s.t, "the PersistentVolume has an event with the rule", func(ctx context.Context) (bool, error) {
		events, err := s.Client.CoreV1().Events(metav1.NamespaceDefault).List(ctx, metav1.ListOptions{})
		if err != nil {
			return false, err
		}
		for _, event := range events.Items {
			if event.InvolvedObject.Name == pv.Name && event.Reason == "VolumeFailedDelete" {
				if event.Count > 1 || !strings.Contains(event.Message, patchRule) {
					s.t.Errorf("event %d times: %s", event.Count, event.Message)
				}
				return true, nil
			}
		}
		return false, nil
	})
}
