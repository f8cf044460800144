package operations

import (
	"fmt"
	"testing"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
)

func TestFailuresOfANamespaceAreListedOnce(t *testing.T) {
	t.Parallel()
	var events []runtime.Object
	var claims []operations.Object
	for i := range 6 {
		claim := operations.Object{Namespace: fmt.Sprint("team-", i%2), UID: types.UID(fmt.Sprint(i))}
		claims = append(claims, claim)
		events = append(events, &corev1.Event{
			Namespace: claim.Namespace, Name: string(claim.UID),
			InvolvedObject: corev1.ObjectReference{UID: claim.UID},
			Type:           corev1.EventTypeWarning, Reason: "ProvisioningFailed", Message: string(claim.UID),
		})
	}

	client := fake.NewClientset(events...)
	f := newFailureReader(client)
	for _, claim := range claims {
		record := operations.Record{Lease: &coordinationv1.Lease{Namespace: "csi"}, Operation: &operations.Operation{Claim: claim}}
		if got, err := f.lastFailure(t.Context(), record); err != nil || got == nil || got.Message != string(claim.UID) {
			t.Errorf("claim %s: %+v, %v", claim.UID, got, err)
		}
	}
	if lists := len(client.Actions()); lists != 3 {
		t.Errorf("%d requests for three namespaces", lists)
	}
}
