package e2e

import (
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/check"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// Runbooks begin with check, so the role for people on call must be enough to learn which rights a sidecar lacks.
func TestCheckWithTheExplainRole(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "many commands")
	for name, tc := range map[string]struct {
		workloadCase
		withSecret bool
	}{
		"all rights": {workloadCase: workloadCase{
			manifest: "statefulset.yaml", works: check.Yes, crashSafe: check.Undecided,
			says: "in a dry run: that requires permission to impersonate",
		}},
		"no Leases": {workloadCase: workloadCase{
			manifest: "statefulset.yaml", denied: []string{"leases"},
			works: check.Yes, crashSafe: check.No, says: "update leases",
		}},
		"a class with a Secret": {withSecret: true, workloadCase: workloadCase{
			manifest: "statefulset.yaml", works: check.Undecided, crashSafe: check.Undecided,
			says: "/missing cannot be read: that requires permission to impersonate",
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, ws, command, template := tc.install(t)
			s.createReadyPodOf(s.Namespace, template)
			if tc.withSecret {
				s.Class(t, fixture.Class("secret").
					Parameter(wellknown.ParamSecretName, "missing").Parameter(wellknown.ParamSecretNamespace, s.Namespace))
			}
			ws.Kubeconfig = createLimitedAccount(t, newWorld(t), shippedRights(t, explainRights))
			output := ws.Check(command, tc.works, tc.crashSafe)
			if wantOutput(t, output, tc.says); strings.Contains(output, "forbidden") {
				t.Error("the role lacks a right")
			}
		})
	}
}
