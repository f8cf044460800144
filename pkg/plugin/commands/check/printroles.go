package check

// This file implements --print-role and --print-rights, which print RBAC manifests instead of
// running the checks. The manifests grant what csi-provisioner needs beyond external-provisioner.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// manifests is the output of --print-role and --print-rights. It is printed as YAML documents by
// default and as a List in JSON, so that kubectl can apply either form.
type manifests struct {
	metav1.TypeMeta
	Items []runtime.Object `json:"items"`

	// documents holds Items as YAML documents.
	documents []byte
}

func newManifests(items []runtime.Object) (query.Answer, error) {
	list := manifests{
		APIVersion: "v1",
		Kind:       "List",
		Items:      items,
	}
	for _, item := range items {
		document, err := yaml.Marshal(item)
		if err != nil {
			return nil, err
		}
		list.documents = slices.Concat(list.documents, []byte("---\n"), document)
	}
	return list, nil
}

// WriteTable implements query.Answer.
func (m manifests) WriteTable(page *query.Page, _ bool) {
	page.Lines(string(m.documents))
}

// roleManifests returns the roles and bindings for the workload's sidecar. They don't depend on the
// permissions that the sidecar already has, so applying them a second time takes nothing away.
func (c *command) roleManifests(ctx context.Context) (query.Answer, error) {
	clients, err := query.ReadOnlyClients(ctx, c.Options)
	if err != nil {
		return nil, err
	}
	target, sidecar, err := c.readSidecar(ctx, clients.Core)
	if err != nil {
		return nil, err
	}
	opts, err := c.optionsForRoles(sidecar)
	if err != nil {
		return nil, err
	}
	leaseRules, err := shippedRules(requiredRole{file: "../swap/rbac.yaml", kind: kindRole})
	if err != nil {
		return nil, err
	}
	c.warnIfNotSidecar(ctx, clients.Core, sidecar)

	if c.printRole {
		// The name differs from that of the Role in deploy/swap, because Helm deletes that Role at
		// the first upgrade without the post-renderer.
		name := "csi-provisioner-leases:" + sidecar.Namespace + ":" + sidecar.ServiceAccount
		return newManifests(roleWithBinding(sidecar, opts.LeaseNamespace(), name, leaseRules))
	}

	deployed := readDeployed(ctx, clients.Core, target, sidecar, opts)
	classes, err := c.readDriverClasses(ctx, clients, deployed)
	if err != nil {
		return nil, fmt.Errorf(
			"the RBAC permissions depend on the driver's StorageClasses (--print-role does not): %w", err)
	}

	name := roleName(target, sidecar)
	forLeases := roleWithBinding(sidecar, opts.LeaseNamespace(), name, leaseRules)
	forClasses := roleWithBinding(sidecar, metav1.NamespaceAll, name, classRules(classes, opts.Provisioning.DeleteDelay))
	return newManifests(slices.Concat(forLeases, forClasses))
}

// warnIfNotSidecar warns on standard error if the manifests would go to an account that may not
// create PersistentVolumes. They are still printed, because a script may apply the driver's own role
// afterward.
func (c *command) warnIfNotSidecar(ctx context.Context, client kubernetes.Interface, sidecar *workload.Sidecar) {
	var warning string
	switch allowed, err := sidecar.May(ctx, client, locate.CreateVolumes); {
	case allowed, apierrors.IsForbidden(err):
		// A caller who may not ask for reviews would get the warning for every real sidecar.
		return
	case err != nil:
		warning = fmt.Sprintf("it is unknown whether %s belongs to a real sidecar: %v", sidecar.User(), err)
	default:
		warning = describeMissingDriverRole(sidecar.User())
	}
	fmt.Fprintf(c.Stderr, "Warning: %s.\n", query.Visible(warning))
}

// optionsForRoles returns the sidecar's options. It returns an error unless they show that the
// sidecar uses its service account, and in which namespace that account needs the Role.
func (c *command) optionsForRoles(sidecar *workload.Sidecar) (*options.Sidecar, error) {
	opts, err := sidecar.Options(c.Options)
	switch {
	case err != nil:
		return nil, fmt.Errorf("the namespace of the Leases depends on the sidecar's arguments: %w", err)
	case opts.OwnKubeconfig:
		return nil, errors.New("the sidecar has its own kubeconfig, so a Role for its service account does not help: " +
			"grant the rules in deploy/swap/rbac.yaml to the user of that kubeconfig")
	case len(opts.Unresolved) > 0 && !c.IsSet("leader-election-namespace"):
		return nil, fmt.Errorf(
			"the namespace of the Leases is not certain: %w; add --leader-election-namespace to this command",
			errors.Join(opts.Unresolved...))
	}
	return opts, nil
}

// readDriverClasses returns the StorageClasses of the workload's driver. Finding none is an error,
// because a misspelled --driver would otherwise silently result in too few permissions.
func (c *command) readDriverClasses(
	ctx context.Context, clients *cluster.Clients, deployed *locate.Deployed,
) ([]storagev1.StorageClass, error) {
	var report Report
	identity, _ := c.identifyDriver(ctx, &report, clients, deployed)
	driver := identity.Name
	if driver == "" {
		// identifyDriver has added one check, which says why the driver is unknown.
		return nil, errors.New(report.Checks[0].Message)
	}

	all, err := clients.Caches.StorageV1().StorageClasses().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	classes := classesOf(driver, all.Items)
	if len(classes) == 0 {
		return nil, fmt.Errorf(
			"no StorageClass has the provisioner %q: create the classes first, or correct --driver", driver)
	}
	return classes, nil
}

// roleName returns the name for the printed roles. It contains the workload's name, and also the
// container's if the workload has several sidecars, because two drivers may share a service account
// and need different rules.
func roleName(target *workload.Workload, sidecar *workload.Sidecar) string {
	if target.Kind == workload.Pod {
		// Use the pod's controller, because its next pod will have another name.
		target = workload.OfPod(target.Pod)
	}

	parts := []string{"csi-provisioner", target.Pod.Namespace, strings.ToLower(string(target.Kind)), target.Name}
	if len(workload.Sidecars(&target.Pod.Spec)) > 1 {
		parts = append(parts, sidecar.Container.Name)
	}
	return strings.Join(parts, ":")
}

// classRules returns the rules that the classes need for delete delays and rebinding, and that a
// role written for external-provisioner may lack. It returns nil if the classes use neither
// feature. deleteDelay is --delete-delay.
func classRules(classes []storagev1.StorageClass, deleteDelay time.Duration) []rbacv1.PolicyRule {
	var delaysDeletion, rebinds, checksNamespace bool
	for _, class := range classes {
		delaysDeletion = delaysDeletion || locate.Delays(&class, deleteDelay)
		rebinds = rebinds || rebind.Enabled(&class)
		checksNamespace = checksNamespace || rebind.ChecksNamespace(&class)
	}

	var rules []rbacv1.PolicyRule
	if delaysDeletion || rebinds {
		rules = append(rules,
			policyRule("", "persistentvolumes", "get", "patch"),
			policyRule(storagev1.GroupName, "storageclasses", "get"),
		)
	}
	if rebinds {
		// The sidecar removes the selected node from a PVC that it rebinds.
		rules = append(rules, policyRule("", "persistentvolumeclaims", "get", "update"))
	}
	if checksNamespace {
		rules = append(rules, policyRule("", "namespaces", "get"))
	}
	return rules
}

func policyRule(group, resource string, verbs ...string) rbacv1.PolicyRule {
	return rbacv1.PolicyRule{APIGroups: []string{group}, Resources: []string{resource}, Verbs: verbs}
}

// roleWithBinding returns a role with the rules, and its binding to the sidecar's service account.
// The role is a ClusterRole if the namespace is empty. Without rules, the result is nil.
func roleWithBinding(sidecar *workload.Sidecar, namespace, name string, rules []rbacv1.PolicyRule) []runtime.Object {
	if len(rules) == 0 {
		return nil
	}

	meta := metav1.ObjectMeta{Name: name, Namespace: namespace}
	subjects := []rbacv1.Subject{{
		Kind:      rbacv1.ServiceAccountKind,
		Namespace: sidecar.Namespace,
		Name:      sidecar.ServiceAccount,
	}}

	if namespace == metav1.NamespaceAll {
		return []runtime.Object{
			&rbacv1.ClusterRole{TypeMeta: rbacTypeMeta(kindClusterRole), ObjectMeta: meta, Rules: rules},
			&rbacv1.ClusterRoleBinding{
				TypeMeta:   rbacTypeMeta("ClusterRoleBinding"),
				ObjectMeta: meta,
				Subjects:   subjects,
				RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: kindClusterRole, Name: name},
			},
		}
	}
	return []runtime.Object{
		&rbacv1.Role{TypeMeta: rbacTypeMeta(kindRole), ObjectMeta: meta, Rules: rules},
		&rbacv1.RoleBinding{
			TypeMeta:   rbacTypeMeta("RoleBinding"),
			ObjectMeta: meta,
			Subjects:   subjects,
			RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: kindRole, Name: name},
		},
	}
}

func rbacTypeMeta(kind string) metav1.TypeMeta {
	return metav1.TypeMeta{APIVersion: rbacv1.SchemeGroupVersion.String(), Kind: kind}
}
