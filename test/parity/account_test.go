package parity

import (
	"slices"

	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

const accountName = "sidecar"

// useServiceAccount makes the sidecar run with every permission that the scenario doesn't forbid. It doesn't use the
// shipped roles, because external-provisioner needs different ones.
func (p *play) useServiceAccount() {
	client, role := p.cluster.Client(), metav1.ObjectMeta{Name: p.namespace}
	cluster.Create(p.t, client.CoreV1().ServiceAccounts(p.namespace).Create, &corev1.ServiceAccount{Name: accountName})
	cluster.Create(p.t, client.RbacV1().ClusterRoles().Create, &rbacv1.ClusterRole{ObjectMeta: role})
	cluster.Create(p.t, client.RbacV1().ClusterRoleBindings().Create, &rbacv1.ClusterRoleBinding{
		ObjectMeta: role,
		RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: role.Name},
		Subjects:   []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: p.namespace, Name: accountName}},
	})
	p.forbid(p.Forbidden)
	kubeconfig, err := p.cluster.ServiceAccountKubeconfig(p.t.Context(), p.namespace, accountName)
	must(p.t, err)
	p.kubeconfig = kubeconfig
}

// forbid replaces the rules of the sidecar's ClusterRole, and waits until the API server enforces them.
func (p *play) forbid(forbidden []string) {
	if p.Forbidden == nil {
		p.t.Fatal("the step forbidden requires the field forbidden, which can be an empty list")
	}
	permissions := p.permissionsExcept(forbidden)
	var rules []rbacv1.PolicyRule
	for request, allowed := range permissions {
		if allowed {
			rules = append(rules, rbacv1.PolicyRule{
				APIGroups: []string{request.Group}, Resources: []string{request.Resource}, Verbs: []string{request.Verb},
			})
		}
	}
	roles := p.cluster.Client().RbacV1().ClusterRoles()
	must(p.t, cluster.Modify(p.t.Context(), p.namespace, roles.Get, roles.Update, func(role *rbacv1.ClusterRole) { role.Rules = rules }))
	for request, allowed := range permissions {
		if !p.await(func() bool { return p.isAllowed(request) == allowed }) {
			p.t.Fatalf("the API server ignores the ClusterRole for %s %s", request.Verb, request.Resource)
		}
	}
}

// permissionsExcept returns every request that a sidecar might make, and whether it is to be allowed.
func (p *play) permissionsExcept(forbidden []string) map[authorizationv1.ResourceAttributes]bool {
	resources := []schema.GroupResource{
		{Resource: "events"}, {Group: "events.k8s.io", Resource: "events"}, {Group: "coordination.k8s.io", Resource: "leases"},
	}
	for kind := range kinds {
		resources = append(resources, resourceOf(kind).GroupResource())
	}
	permissions, unknown := map[authorizationv1.ResourceAttributes]bool{}, sets.New(forbidden...)
	for _, r := range resources {
		for _, verb := range []string{"get", "list", "watch", "create", "update", "patch", "delete"} {
			exact, wildcard := verb+" "+r.Resource, "* "+r.Resource
			request := authorizationv1.ResourceAttributes{Verb: verb, Group: r.Group, Resource: r.Resource}
			permissions[request] = !slices.Contains(forbidden, exact) && !slices.Contains(forbidden, wildcard)
			unknown.Delete(exact, wildcard)
		}
	}
	if unknown.Len() > 0 {
		p.t.Fatalf("cannot forbid %q: unknown verb or resource", sets.List(unknown))
	}
	return permissions
}

func (p *play) isAllowed(request authorizationv1.ResourceAttributes) bool {
	review := &authorizationv1.SubjectAccessReview{Spec: authorizationv1.SubjectAccessReviewSpec{
		User: "system:serviceaccount:" + p.namespace + ":" + accountName, ResourceAttributes: &request,
	}}
	return cluster.Create(p.t, p.cluster.Client().AuthorizationV1().SubjectAccessReviews().Create, review).Status.Allowed
}
