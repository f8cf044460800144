package deploy_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/deploy"
)

// upstreamRights are the rights in the manifests of external-provisioner: resource → verbs. A drop-in replacement must not need more.
var upstreamRights = map[string]string{
	"persistentvolumes":                              "get list watch create patch delete",
	"persistentvolumeclaims":                         "get list watch update",
	"storageclasses.storage.k8s.io":                  "get list watch",
	"events":                                         "list watch create update patch",
	"volumesnapshots.snapshot.storage.k8s.io":        "get list watch update",
	"volumesnapshotcontents.snapshot.storage.k8s.io": "get list",
	"csinodes.storage.k8s.io":                        "get list watch",
	"nodes":                                          "get list watch",
	"volumeattachments.storage.k8s.io":               "get list watch",
	"secrets":                                        "get list",
	"referencegrants.gateway.networking.k8s.io":      "get list watch",
	"volumeattributesclasses.storage.k8s.io":         "get",
	"leases.coordination.k8s.io":                     "get watch list delete update create",
	"csistoragecapacities.storage.k8s.io":            "get list watch create update patch delete",
	"pods":                                           "get",
	"replicasets.apps":                               "get",
}

func TestRightsAreThoseOfUpstream(t *testing.T) {
	t.Parallel()
	seen := map[deploy.Right]string{}
	for _, object := range deploy.Objects(t, "rbac-*.yaml") {
		for _, right := range deploy.Rights(t, object) {
			_, resource, _ := strings.Cut(right.String(), " ")
			// Only a class that opts in to a feature which external-provisioner lacks needs this one.
			forRebind := object.File == "rbac-rebind.yaml" && right.String() == "get namespaces"
			if !forRebind && !slices.Contains(strings.Fields(upstreamRights[resource]), right.Verb) {
				t.Errorf("%s has a right that external-provisioner does not need: %s", object.File, right)
			}
			// Different files may have the same right.
			if seen[right] == object.File && object.GetKind() == "ClusterRole" {
				t.Errorf("%s has a right twice: %s", object.File, right)
			}
			seen[right] = object.File
		}
	}
	if len(seen) < 30 {
		t.Errorf("only %d rights were found", len(seen))
	}
}

// With the test above, this also shows that the default installation has the rights of all features.
func TestDefaultRoleHasTheRightsOfUpstream(t *testing.T) {
	t.Parallel()
	kinds := map[string]string{} // right → kind of the role that grants it
	for _, object := range deploy.Objects(t, "../install/rbac.yaml") {
		for _, right := range deploy.Rights(t, object) {
			kinds[right.String()] = object.GetKind()
		}
	}
	local := []string{"leases.coordination.k8s.io", "csistoragecapacities.storage.k8s.io", "pods", "replicasets.apps", "secrets"}
	for resource, verbs := range upstreamRights {
		for verb := range strings.FieldsSeq(verbs) {
			right, want := verb+" "+resource, "ClusterRole"
			if right == "list secrets" {
				want = "" // external-provisioner has it only in a comment, and does not use it
			} else if slices.Contains(local, resource) {
				want = "Role"
			}
			if kinds[right] != want {
				t.Errorf("%s is granted by %q, want %q", right, kinds[right], want)
			}
		}
	}
	if kinds["get csidrivers.storage.k8s.io"] != "ClusterRole" {
		t.Error("check in the container may not read the CSIDriver")
	}
}
