package cluster

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

var grantResource = schema.GroupVersionResource{Group: "gateway.networking.k8s.io", Version: "v1beta1", Resource: "referencegrants"}

// Grant creates a ReferenceGrant that lets the PVCs of the namespace from use the PVCs and snapshots
// of the namespace owner as data sources. The result deletes it.
func (c *Cluster) Grant(tb testing.TB, owner, from string) (revoke func()) {
	tb.Helper()
	client, err := dynamic.NewForConfig(c.admin)
	if err != nil {
		tb.Fatal(err)
	}
	grants := client.Resource(grantResource).Namespace(owner)
	grant, err := grants.Create(tb.Context(), &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": grantResource.GroupVersion().String(),
		"kind":       "ReferenceGrant",
		"metadata":   map[string]any{"name": "grant"},
		"spec": map[string]any{
			"from": []any{map[string]any{"group": "", "kind": wellknown.KindClaim, "namespace": from}},
			"to": []any{
				map[string]any{"group": "", "kind": wellknown.KindClaim},
				map[string]any{"group": wellknown.GroupSnapshot, "kind": wellknown.KindSnapshot},
			},
		},
	}}, metav1.CreateOptions{})
	if err != nil {
		tb.Fatal(err)
	}

	return func() {
		tb.Helper()
		if err := grants.Delete(tb.Context(), grant.GetName(), metav1.DeleteOptions{}); err != nil {
			tb.Fatal(err)
		}
	}
}
