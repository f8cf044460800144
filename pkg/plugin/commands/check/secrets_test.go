package check

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestSecretThatGoesWithItsNamespaceIsWarnedOf(t *testing.T) {
	t.Parallel()
	const provisioner, all, tenant = "csi.storage.k8s.io/provisioner-secret-", "csi.storage.k8s.io/secret-", "${pvc.namespace}"
	for name, tc := range map[string]struct {
		prefix, name, namespace string
		policy                  corev1.PersistentVolumeReclaimPolicy
		warns                   bool
	}{
		"in the PVC's namespace":    {provisioner, "account", tenant, "Delete", true},
		"named after the PVC":       {provisioner, "${pvc.name}", tenant, "Delete", true},
		"the default of all":        {all, "account", tenant, "Delete", true},
		"named after the namespace": {provisioner, tenant, "storage", "Delete", false},
		"in a second namespace":     {provisioner, "account", tenant + "-secrets", "Delete", false},
		"only for the node":         {"csi.storage.k8s.io/node-stage-secret-", "account", tenant, "Delete", false},
		"nothing is deleted":        {provisioner, "account", tenant, "Retain", false},
	} {
		class := fixture.Class("c").Provisioner("d").Policy(tc.policy).Parameter(tc.prefix+"name", tc.name).Parameter(tc.prefix+"namespace", tc.namespace)
		var r Report
		r.checkSecretsOfTenants(Settings{Driver: "d"}, ClusterFacts{Classes: []storagev1.StorageClass{*class.Obj()}})
		if warns := len(r.Checks) == 1 && strings.Contains(r.Checks[0].Message, "without the Secret"); warns != tc.warns {
			t.Errorf("%s: got %+v", name, r.Checks)
		}
	}
}
