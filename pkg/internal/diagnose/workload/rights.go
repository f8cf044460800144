package workload

import (
	"context"

	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// User returns the name under which the API server knows the service account of the sidecar.
func (s *Sidecar) User() string {
	return "system:serviceaccount:" + s.Namespace + ":" + s.ServiceAccount
}

// May asks with a SubjectAccessReview whether the service account of the sidecar has a right.
func (s *Sidecar) May(ctx context.Context, client kubernetes.Interface, right authorizationv1.ResourceAttributes) (bool, error) {
	answer, err := client.AuthorizationV1().SubjectAccessReviews().Create(ctx, &authorizationv1.SubjectAccessReview{
		Spec: authorizationv1.SubjectAccessReviewSpec{
			ResourceAttributes: &right,
			User:               s.User(),
			Groups:             []string{"system:serviceaccounts", "system:serviceaccounts:" + s.Namespace, "system:authenticated"},
		},
	}, metav1.CreateOptions{})
	return err == nil && answer.Status.Allowed, err
}
