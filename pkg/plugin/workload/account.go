package workload

import (
	"cmp"
	"context"
	"errors"

	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// Account identifies a service account.
type Account struct {
	Namespace string
	Name      string
}

// AccountOf returns the service account of a pod.
func AccountOf(pod *corev1.Pod) Account {
	return Account{Namespace: pod.Namespace, Name: cmp.Or(pod.Spec.ServiceAccountName, "default")}
}

// String returns the account as NAMESPACE/NAME.
func (a Account) String() string {
	return a.Namespace + "/" + a.Name
}

// user returns the user name under which the API server knows the account.
func (a Account) user() string {
	return "system:serviceaccount:" + a.Namespace + ":" + a.Name
}

// May asks the API server, with a SubjectAccessReview, whether the account has a permission.
func (a Account) May(
	ctx context.Context, client kubernetes.Interface, permission authorizationv1.ResourceAttributes,
) (bool, error) {
	review := &authorizationv1.SubjectAccessReview{
		Spec: authorizationv1.SubjectAccessReviewSpec{
			ResourceAttributes: &permission,
			User:               a.user(),
			Groups: []string{
				"system:serviceaccounts",
				"system:serviceaccounts:" + a.Namespace,
				"system:authenticated",
			},
		},
	}

	result, err := client.AuthorizationV1().SubjectAccessReviews().Create(ctx, review, metav1.CreateOptions{})
	if err != nil {
		return false, err
	}
	return IsAllowed(result.Status)
}

// IsAllowed returns the answer of an access review. It returns an error if no authorizer has decided
// and one has failed, because that one might have allowed the request.
func IsAllowed(status authorizationv1.SubjectAccessReviewStatus) (bool, error) {
	isDecided := status.Allowed || status.Denied
	if !isDecided && status.EvaluationError != "" {
		return false, errors.New("an authorizer has failed: " + status.EvaluationError)
	}
	return status.Allowed, nil
}
