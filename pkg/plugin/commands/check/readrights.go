package check

// This file asks the API server, with one access review for each permission, which permissions of
// its required roles the sidecar has.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"

	"golang.org/x/sync/errgroup"
	authorizationv1 "k8s.io/api/authorization/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/deploy"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// permission is one verb on one resource.
type permission = authorizationv1.ResourceAttributes

// reviewer asks the API server whether the sidecar has a permission.
type reviewer func(ctx context.Context, wanted permission) (bool, error)

// errImpersonationDenied stands in for the result of a request that only the sidecar's service
// account can make, if the caller may not impersonate that account.
var errImpersonationDenied = errors.New("that requires permission to impersonate the sidecar's service account; " +
	"alternatively, run check in its container")

// maxParallelRequests bounds the requests whose number grows with the StorageClasses.
const maxParallelRequests = 16

// chooseReviewer finds out whose permissions are checked, and how to ask about them. The client caller
// has the user's permissions, and account has the sidecar's, possibly through impersonation.
func (f *ClusterFacts) chooseReviewer(ctx context.Context, caller, account kubernetes.Interface, settings Settings) reviewer {
	f.User = User(ctx, account)
	review := reviewAsSelf(account)

	if f.User == "" && settings.Sidecar != nil {
		// Either impersonation is denied, or Kubernetes is older than 1.28. In every version, users
		// may review their own permissions, so a forbidden review means that impersonation is denied.
		_, err := review(ctx, permission{Verb: "list", Resource: "persistentvolumes"})
		if apierrors.IsForbidden(err) {
			f.impersonationDenied = true
			f.User = settings.Sidecar.User()
			return reviewAsCaller(caller, settings.Sidecar)
		}
	}
	return review
}

// reviewRoles reviews the roles at the same time, and returns the results in their order.
func reviewRoles(ctx context.Context, review reviewer, roles []requiredRole) []Rights {
	rights := make([][]Rights, len(roles))
	// Each role is visited even after ctx has ended, so that it gets an error instead of no result.
	workqueue.ParallelizeUntil(context.WithoutCancel(ctx), maxParallelRequests, len(roles), func(i int) {
		rights[i] = reviewRole(ctx, review, roles[i])
	})
	return slices.Concat(rights...)
}

// reviewAsSelf returns a reviewer that uses a client with the permissions of the sidecar.
func reviewAsSelf(account kubernetes.Interface) reviewer {
	return func(ctx context.Context, wanted permission) (bool, error) {
		request := &authorizationv1.SelfSubjectAccessReview{
			Spec: authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: &wanted},
		}
		response, err := account.AuthorizationV1().SelfSubjectAccessReviews().Create(ctx, request, metav1.CreateOptions{})
		if err != nil {
			return false, err
		}
		return workload.IsAllowed(response.Status)
	}
}

// reviewAsCaller returns a reviewer that asks about the sidecar's service account without
// impersonating it. The role for people on call cannot grant impersonation, because that would let
// them delete PersistentVolumes and read Secrets.
func reviewAsCaller(caller kubernetes.Interface, sidecar *workload.Sidecar) reviewer {
	return func(ctx context.Context, wanted permission) (bool, error) {
		return sidecar.May(ctx, caller, wanted)
	}
}

// reviewRole reviews each permission of a role, and returns one Rights for each distinct
// consequence of the denied ones. If all are granted or a review fails, it returns a single Rights.
func reviewRole(ctx context.Context, review reviewer, role requiredRole) []Rights {
	rules, err := shippedRules(role)
	if err != nil {
		return []Rights{{requiredRole: role, Err: err}}
	}

	permissions := role.permissions(rules)
	granted, err := role.areGranted(ctx, review, permissions)
	if err != nil {
		return []Rights{{requiredRole: role, Err: err}}
	}

	var consequences []consequence // The slice keeps the order, which the map doesn't.
	denied := map[consequence][]permission{}
	for i, wanted := range permissions {
		if granted[i] {
			continue
		}

		ifDenied := role.consequenceOfDenying(wanted)
		if denied[ifDenied] == nil {
			consequences = append(consequences, ifDenied)
		}
		denied[ifDenied] = append(denied[ifDenied], wanted)
	}
	if len(consequences) == 0 {
		return []Rights{{requiredRole: role}}
	}

	var results []Rights
	for _, ifDenied := range consequences {
		role.ifDenied = ifDenied
		results = append(results, Rights{
			requiredRole:      role,
			Denied:            describePermissions(denied[ifDenied]),
			deniedPermissions: denied[ifDenied],
		})
	}
	return results
}

// shippedRules returns the rules of a role from its manifest, which is embedded in the program.
func shippedRules(role requiredRole) ([]rbacv1.PolicyRule, error) {
	manifest, err := deploy.Rights.ReadFile(path.Join("kubernetes", role.file))
	if err != nil {
		return nil, err
	}

	for document := range bytes.SplitSeq(manifest, []byte("\n---\n")) {
		var object struct {
			Kind  string              `json:"kind"`
			Rules []rbacv1.PolicyRule `json:"rules"`
		}
		if err := yaml.Unmarshal(document, &object); err != nil {
			return nil, fmt.Errorf("%s: %w", role.file, err)
		}
		if object.Kind == role.kind {
			return object.Rules, nil
		}
	}
	return nil, fmt.Errorf("%s has no %s", role.file, role.kind)
}

// permissions expands rules into the single permissions that the sidecar needs. The permissions of
// a rule for one resource are adjacent in the result.
func (r requiredRole) permissions(rules []rbacv1.PolicyRule) []permission {
	var all []permission
	for _, rule := range rules {
		for _, resource := range rule.Resources {
			for _, verb := range rule.Verbs {
				wanted := permission{Verb: verb, Group: rule.APIGroups[0], Resource: resource, Namespace: r.namespace}
				if verb != "create" { // Kubernetes authorizes a creation without the object's name.
					wanted.Name = r.objectName
				}
				all = append(all, wanted)
			}
		}
	}

	return slices.DeleteFunc(all, func(p permission) bool {
		return slices.Contains(r.unneeded, p.Resource) || slices.Contains(r.unneeded, p.Verb)
	})
}

// areGranted calls isGranted for all permissions. The first goes ahead alone, so that a caller who may
// not ask for reviews is refused once, and not for each permission.
func (r requiredRole) areGranted(ctx context.Context, review reviewer, permissions []permission) ([]bool, error) {
	granted := make([]bool, len(permissions))
	var reviewing errgroup.Group
	for i, wanted := range permissions {
		reviewing.Go(func() (err error) {
			granted[i], err = r.isGranted(ctx, review, wanted)
			return err
		})
		if i == 0 && reviewing.Wait() != nil {
			break
		}
	}
	return granted, reviewing.Wait()
}

// isGranted reports whether the sidecar has a permission of the role, or a substitute for it.
func (r requiredRole) isGranted(ctx context.Context, review reviewer, wanted permission) (bool, error) {
	allowed, err := isAllowed(ctx, review, wanted)
	if allowed || err != nil {
		return allowed, err
	}

	// A sidecar that may not patch PersistentVolumes updates them instead.
	patchesVolumes := wanted.Verb == "patch" && wanted.Resource == "persistentvolumes"
	if patchesVolumes && !r.requiresPatch {
		wanted.Verb = "update"
		return isAllowed(ctx, review, wanted)
	}
	return false, nil
}

// isAllowed reviews exactly one permission.
func isAllowed(ctx context.Context, review reviewer, wanted permission) (bool, error) {
	allowed, err := review(ctx, wanted)
	if err != nil {
		return false, fmt.Errorf("check the sidecar's RBAC permissions: %w", err)
	}
	return allowed, nil
}

// consequenceOfDenying returns what goes wrong if one permission of the role is denied.
func (r requiredRole) consequenceOfDenying(denied permission) consequence {
	if forVerb, found := r.ifDeniedByPermission[denied.Verb+" "+denied.Resource]; found {
		return forVerb
	}
	if forResource, found := r.ifDeniedByPermission[denied.Resource]; found {
		return forResource
	}
	return r.ifDenied
}
