package preflight

import (
	"context"
	"errors"

	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/workload"
)

// errNotImpersonated is the result of a check that only the sidecar's service account can make.
var errNotImpersonated = errors.New("that needs the right to impersonate the sidecar's service account; or run check in its container")

// reviewer asks the API server whether the sidecar has a right.
type reviewer func(ctx context.Context, r right) (bool, error)

// reviewAsSelf asks with a client that has the rights of the sidecar.
func reviewAsSelf(account kubernetes.Interface) reviewer {
	return func(ctx context.Context, r right) (bool, error) {
		review, err := account.AuthorizationV1().SelfSubjectAccessReviews().Create(ctx, &authorizationv1.SelfSubjectAccessReview{
			Spec: authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: &r},
		}, metav1.CreateOptions{})
		return err == nil && review.Status.Allowed, err
	}
}

// reviewAsCaller asks about the service account of the sidecar without impersonating it. The role for people on call
// cannot grant impersonation: it would let them delete PersistentVolumes and read Secrets.
func reviewAsCaller(caller kubernetes.Interface, sidecar *workload.Sidecar) reviewer {
	return func(ctx context.Context, r right) (bool, error) { return sidecar.May(ctx, caller, r) }
}
