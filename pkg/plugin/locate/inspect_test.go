package locate

import (
	"errors"
	"testing"

	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// The command explain promises the delete delay that it finds in the arguments of this pod.
func TestOnlyAnUndoubtedLeaderIsInspected(t *testing.T) {
	t.Parallel()
	const holder = "leader_0123456789abcdef"
	pod := &corev1.Pod{Namespace: "ns", Name: "leader"}
	pod.Spec.Containers = []corev1.Container{{Name: "csi-provisioner", Image: "csi-provisioner:v1", Args: []string{"--leader-election"}}}

	for name, tc := range map[string]struct {
		leadership Leadership
		isDenied   bool
		reviewErr  error
		want       error
	}{
		"the only leader":            {leadership: Leadership{Holder: holder, Namespace: "ns"}},
		"it may not create PVs":      {leadership: Leadership{Holder: holder, Namespace: "ns"}, isDenied: true, want: ErrDoubtfulLeader},
		"its review has failed":      {leadership: Leadership{Holder: holder, Namespace: "ns"}, reviewErr: errors.New("no"), want: ErrDoubtfulLeader},
		"there is a second leader":   {leadership: Leadership{Holder: holder, Namespace: "ns", isContested: true}, want: ErrDoubtfulLeader},
		"the Lease is not the pod's": {leadership: Leadership{Holder: holder, Namespace: "other"}, want: ErrDoubtfulLeader},
	} {
		client := fake.NewClientset()
		client.PrependReactor("create", "subjectaccessreviews", func(clienttesting.Action) (bool, runtime.Object, error) {
			return true, &authorizationv1.SubjectAccessReview{Status: authorizationv1.SubjectAccessReviewStatus{Allowed: !tc.isDenied}}, tc.reviewErr
		})

		survey := Survey{Client: client, Clock: &cluster.ServerClock{}, Caller: options.New(options.Environment{})}
		if _, err := survey.InspectLeader(t.Context(), pod, tc.leadership); !errors.Is(err, tc.want) {
			t.Errorf("%s: got %v, want %v", name, err, tc.want)
		}
	}
}
