package check

import (
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"
	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	metadatafake "k8s.io/client-go/metadata/fake"
	k8stesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
)

// Only what the settings need is asked for, and update stands in for patch.
func TestReadAsksForRights(t *testing.T) {
	t.Parallel()
	denied := map[string]bool{"patch persistentvolumes": true, "get pods": true, "get replicasets": true}
	server := fake.NewClientset()
	server.PrependReactor("create", "selfsubjectreviews", func(k8stesting.Action) (bool, runtime.Object, error) {
		return true, &authenticationv1.SelfSubjectReview{Status: authenticationv1.SelfSubjectReviewStatus{UserInfo: authenticationv1.UserInfo{Username: "me"}}}, nil
	})
	server.PrependReactor("create", "selfsubjectaccessreviews", func(a k8stesting.Action) (bool, runtime.Object, error) {
		review := a.(k8stesting.CreateAction).GetObject().(*authorizationv1.SelfSubjectAccessReview).DeepCopy()
		right := review.Spec.ResourceAttributes
		review.Status.Allowed = !denied[right.Verb+" "+right.Resource]
		return true, review, nil
	})
	for level, want := range map[int][]string{-1: nil, 0: {"get pods"}, 1: {"get pods"}, 2: {"get pods", "get replicasets"}} {
		f, err := read(t.Context(), &cluster.Clients{Core: server, Clock: &cluster.ServerClock{}}, server, Settings{Driver: "d", Capacity: true, CapacityNamespace: "ns", OwnerLevel: level, Node: true})
		if err != nil || f.User != "me" || len(f.Rights) != 2 {
			t.Fatalf("%+v, %v", f, err)
		}
		if diff := cmp.Diff([][]string{nil, want}, [][]string{f.Rights[0].Denied, f.Rights[1].Denied}); diff != "" {
			t.Errorf("level %d, denied (-want +got):\n%s", level, diff)
		}
	}
}

func TestASecretThatCannotBeReadIsNotTakenToExist(t *testing.T) {
	t.Parallel()
	for err, want := range map[error]Verdict{
		apierrors.NewNotFound(corev1.Resource("secrets"), "s"):       No,
		apierrors.NewServiceUnavailable("overrun"):                   Undecided,
		apierrors.NewForbidden(corev1.Resource("secrets"), "s", nil): Yes, // the review of the rights tells
	} {
		account := metadatafake.NewSimpleMetadataClient(runtime.NewScheme())
		account.PrependReactor("get", "secrets", func(k8stesting.Action) (bool, runtime.Object, error) { return true, nil, err })
		s, f := healthy()
		f.Classes[0] = classWithSecret("d", "ns", "s")
		f.secretProblems = readSecretProblems(t.Context(), account, f.Classes, false)
		var r Report
		if r.Evaluate(s, f); r.Works.Verdict != want {
			t.Errorf("after %q: %s, want %s", err, r.Works, want)
		}
	}
}

func TestADryRunThatIsLeftOutHasNotPassed(t *testing.T) {
	t.Parallel()
	server, overrun := fake.NewClientset(), apierrors.NewServiceUnavailable("overrun")
	server.PrependReactor("create", "selfsubjectaccessreviews", func(k8stesting.Action) (bool, runtime.Object, error) {
		return true, nil, overrun
	})
	if err := dryRunLeaseCreation(t.Context(), server, "ns"); !errors.Is(err, overrun) {
		t.Errorf("error %v, want that of the review", err)
	}
}
