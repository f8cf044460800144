package preflight

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	authorizationv1 "k8s.io/api/authorization/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/deploy"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// Rights are rights of one role in deploy/kubernetes. Denied has those that the sidecar lacks. A role whose missing
// rights have different effects has one Rights for each effect.
type Rights struct {
	need
	Denied []string
	Err    error

	denied []right // those that Denied describes
}

type right = authorizationv1.ResourceAttributes

// errNotImpersonated is the result of a check that only the sidecar's service account can make.
var errNotImpersonated = errors.New("that requires permission to impersonate the sidecar's service account; alternatively, run check in its container")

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

// reviewRole asks for each right of a role.
func reviewRole(ctx context.Context, review reviewer, n need) []Rights {
	rules, err := shippedRules(n)
	if err != nil {
		return []Rights{{need: n, Err: err}}
	}
	var losses []loss
	denied := map[loss][]right{}
	for _, r := range n.rights(rules) {
		ok, err := allowed(ctx, review, r, n.onlyPatch)
		if err != nil {
			return []Rights{{need: n, Err: err}}
		}
		if ok {
			continue
		}
		l := cmp.Or(n.lesser[r.Verb+" "+r.Resource], n.lesser[r.Resource], n.without)
		if denied[l] == nil {
			losses = append(losses, l)
		}
		denied[l] = append(denied[l], r)
	}
	if len(losses) == 0 {
		return []Rights{{need: n}}
	}
	var all []Rights
	for _, l := range losses {
		n.without = l
		all = append(all, Rights{need: n, Denied: describe(denied[l]), denied: denied[l]})
	}
	return all
}

// rights returns the needed rights of the rules, those of a resource one after the other.
func (n need) rights(rules []rbacv1.PolicyRule) (all []right) {
	for _, rule := range rules {
		for _, resource := range rule.Resources {
			for _, verb := range rule.Verbs {
				r := right{Verb: verb, Group: rule.APIGroups[0], Resource: resource, Namespace: n.namespace}
				if verb != "create" { // which is authorized without the name
					r.Name = n.object
				}
				all = append(all, r)
			}
		}
	}
	return slices.DeleteFunc(all, func(r right) bool {
		return slices.Contains(n.except, r.Resource) || slices.Contains(n.except, r.Verb)
	})
}

// describe returns a text like "list/watch nodes" for each resource.
func describe(rights []right) (texts []string) {
	var verbs []string
	for i, r := range rights {
		verbs = append(verbs, r.Verb)
		if i+1 == len(rights) || rights[i+1].Resource != r.Resource {
			texts = append(texts, strings.Join(verbs, "/")+" "+r.Resource)
			verbs = nil
		}
	}
	return texts
}

func allowed(ctx context.Context, review reviewer, r right, onlyPatch bool) (bool, error) {
	ok, err := review(ctx, r)
	if err != nil {
		return false, fmt.Errorf("check the sidecar's RBAC permissions: %w", err)
	}
	if !ok && !onlyPatch && r.Verb == "patch" && r.Resource == "persistentvolumes" {
		r.Verb = "update" // which the sidecar uses instead
		return allowed(ctx, review, r, onlyPatch)
	}
	return ok, nil
}

// shippedRules returns the rules of one role of a manifest.
func shippedRules(n need) ([]rbacv1.PolicyRule, error) {
	text, err := deploy.Rights.ReadFile(path.Join("kubernetes", n.file))
	if err != nil {
		return nil, err
	}
	for document := range bytes.SplitSeq(text, []byte("\n---\n")) {
		var object struct {
			Kind  string              `json:"kind"`
			Rules []rbacv1.PolicyRule `json:"rules"`
		}
		if err := yaml.Unmarshal(document, &object); err != nil {
			return nil, fmt.Errorf("%s: %w", n.file, err)
		}
		if object.Kind == n.kind {
			return object.Rules, nil
		}
	}
	return nil, fmt.Errorf("%s has no %s", n.file, n.kind)
}

func (r *Report) checkRights(f Facts) {
	const kind = "Rights"
	switch {
	case strings.HasPrefix(f.User, "system:serviceaccount:"):
		r.Add(OK, kind, "checked the RBAC permissions of %s", f.User)
	case f.User != "":
		r.Add(Warning, kind, "checked the RBAC permissions of user %q: to check the sidecar instead, specify its workload, "+
			"run this in its pod, or add --as=system:serviceaccount:NAMESPACE:NAME", f.User)
	}
	if f.ClassesErr != nil {
		r.add(undecided, kind, "the Secrets that StorageClasses refer to are unknown: %v", f.ClassesErr)
	}
	var reviewErr error
	for _, rights := range f.Rights {
		switch {
		case rights.Err != nil:
			reviewErr = rights.Err
		case len(rights.Denied) == 0:
			r.Add(OK, kind, "%s: granted", rights.title())
		default:
			without := cmp.Or(rights.without, noVolumes)
			r.add(without.impact, kind, "%s: not allowed to %s. As a result, %s", rights.title(), strings.Join(rights.Denied, ", or to "), without.text)
		}
	}
	if apierrors.IsForbidden(reviewErr) {
		r.AddObstacle(Unknown, kind, "%v; ask for the ClusterRole in explain-rights.yaml or for permission to impersonate the sidecar's service account, or run check in its container", reviewErr)
	} else if reviewErr != nil {
		r.AddObstacle(Unknown, kind, "%v", reviewErr)
	}
}

func (n need) title() string {
	if n.namespace == "" {
		return n.kind + " of " + n.file
	}
	return n.kind + " of " + n.file + " in namespace " + n.namespace
}
