package preflight

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// manifests is the answer of --print-role and --print-rights. Its table is YAML documents, and its JSON a List, so
// kubectl applies each form.
type manifests struct {
	metav1.TypeMeta
	Items []runtime.Object `json:"items"`

	documents []byte
}

func newManifests(items []runtime.Object) (query.Answer, error) {
	m := manifests{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "List"}, Items: items}
	for _, item := range items {
		document, err := yaml.Marshal(item)
		if err != nil {
			return nil, err
		}
		m.documents = slices.Concat(m.documents, []byte("---\n"), document)
	}
	return m, nil
}

// WriteTable implements query.Answer.
func (m manifests) WriteTable(p *query.Page, _ bool) { p.Lines(string(m.documents)) }

// roles returns the roles and bindings for the sidecar of the workload. They do not depend on the rights that it has,
// so applying them a second time takes nothing away.
func (o *command) roles(ctx context.Context) (query.Answer, error) {
	clients, err := query.ReadOnlyClients(ctx, o.Options)
	if err != nil {
		return nil, err
	}
	w, sidecar, err := o.readSidecar(ctx, clients.Core)
	if err != nil {
		return nil, err
	}
	opts, err := o.optionsForRoles(sidecar)
	if err != nil {
		return nil, err
	}
	leaseRules, err := shippedRules(need{file: "../swap/rbac.yaml", kind: role})
	if err != nil {
		return nil, err
	}
	if o.printRole {
		// The name differs from that in deploy/swap. Helm deletes that Role at the first upgrade without the post-renderer.
		name := "csi-provisioner-leases:" + sidecar.Namespace + ":" + sidecar.ServiceAccount
		return newManifests(grant(sidecar, opts.LeaseNamespace(), name, leaseRules))
	}
	classes, err := o.readOwnClasses(ctx, clients.Caches, readDeployed(ctx, clients.Core, w, sidecar, opts))
	if err != nil {
		return nil, fmt.Errorf("the RBAC permissions depend on the driver's StorageClasses (--print-role does not): %w", err)
	}
	return newManifests(slices.Concat(
		grant(sidecar, opts.LeaseNamespace(), roleName(w, sidecar), leaseRules),
		grant(sidecar, metav1.NamespaceAll, roleName(w, sidecar), classRules(classes, opts.Provisioning.DeleteDelay)),
	))
}

// optionsForRoles returns the options of the sidecar if they tell where its service account needs the Role.
func (o *command) optionsForRoles(sidecar *workload.Sidecar) (*options.Sidecar, error) {
	opts, err := o.OfSidecar(sidecar)
	switch {
	case err != nil:
		return nil, fmt.Errorf("the namespace of the Leases depends on the sidecar's arguments: %w", err)
	case opts.OwnKubeconfig:
		return nil, errors.New("the sidecar has its own kubeconfig, so a Role for its service account does not help: " +
			"grant the rules in deploy/swap/rbac.yaml to the user of that kubeconfig")
	case len(opts.Unresolved) > 0 && !o.IsSet("leader-election-namespace"):
		return nil, fmt.Errorf("the namespace of the Leases is not certain: %w; add --leader-election-namespace to this command",
			errors.Join(opts.Unresolved...))
	}
	return opts, nil
}

// readOwnClasses returns the classes of the workload's driver. To find none is an error, because a misspelt --driver
// would otherwise get too few rights without a word.
func (o *command) readOwnClasses(ctx context.Context, client kubernetes.Interface, d *locate.Deployed) ([]storagev1.StorageClass, error) {
	var found Report
	driver := o.identify(ctx, &found, client, d).Name
	if driver == "" {
		return nil, errors.New(found.Checks[0].Message)
	}
	all, err := client.StorageV1().StorageClasses().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	classes := classesOf(driver, all.Items)
	if len(classes) == 0 {
		return nil, fmt.Errorf("no StorageClass has the provisioner %q: create the classes first, or correct --driver", driver)
	}
	return classes, nil
}

// roleName names the roles after the workload, and after the container if that has several sidecars. Two drivers may
// share a service account, and need different rules.
func roleName(w *workload.Workload, sidecar *workload.Sidecar) string {
	if w.Kind == workload.Pod { // The next pod of its controller has another name.
		w = workload.OfPod(w.Pod)
	}
	parts := []string{"csi-provisioner", w.Pod.Namespace, strings.ToLower(string(w.Kind)), w.Name}
	if len(workload.Sidecars(&w.Pod.Spec)) > 1 {
		parts = append(parts, sidecar.Container.Name)
	}
	return strings.Join(parts, ":")
}

// classRules returns the rules that the delays and the rebinding of these classes need, and that a role which is
// enough for external-provisioner may lack. flag is --delete-delay.
func classRules(classes []storagev1.StorageClass, flag time.Duration) []rbacv1.PolicyRule {
	var delays, rebinds, checksNamespace bool
	for _, class := range classes {
		delays = delays || locate.Delays(&class, flag)
		rebinds = rebinds || rebind.Enabled(&class)
		checksNamespace = checksNamespace || rebind.ChecksNamespace(&class)
	}
	var rules []rbacv1.PolicyRule
	allow := func(group, resource string, verbs ...string) {
		rules = append(rules, rbacv1.PolicyRule{APIGroups: []string{group}, Resources: []string{resource}, Verbs: verbs})
	}
	if delays || rebinds {
		allow("", "persistentvolumes", "get", "patch")
		allow(storagev1.GroupName, "storageclasses", "get")
	}
	if rebinds { // A rebound claim loses its selected node.
		allow("", "persistentvolumeclaims", "get", "update")
	}
	if checksNamespace {
		allow("", "namespaces", "get")
	}
	return rules
}

// grant returns a role with its binding to the sidecar's service account, or nothing if there are no rules. Without a
// namespace it is a ClusterRole.
func grant(sidecar *workload.Sidecar, namespace, name string, rules []rbacv1.PolicyRule) []runtime.Object {
	if len(rules) == 0 {
		return nil
	}
	typeOf := func(kind string) metav1.TypeMeta {
		return metav1.TypeMeta{APIVersion: rbacv1.SchemeGroupVersion.String(), Kind: kind}
	}
	meta := metav1.ObjectMeta{Name: name, Namespace: namespace}
	subjects := []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: sidecar.Namespace, Name: sidecar.ServiceAccount}}
	ref := rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: role, Name: name}
	if namespace != metav1.NamespaceAll {
		return []runtime.Object{
			&rbacv1.Role{TypeMeta: typeOf(role), ObjectMeta: meta, Rules: rules},
			&rbacv1.RoleBinding{TypeMeta: typeOf("RoleBinding"), ObjectMeta: meta, Subjects: subjects, RoleRef: ref},
		}
	}
	ref.Kind = clusterRole
	return []runtime.Object{
		&rbacv1.ClusterRole{TypeMeta: typeOf(clusterRole), ObjectMeta: meta, Rules: rules},
		&rbacv1.ClusterRoleBinding{TypeMeta: typeOf("ClusterRoleBinding"), ObjectMeta: meta, Subjects: subjects, RoleRef: ref},
	}
}

// lacksLeaseRole reports whether crash safety or the election fails for a right that the printed Role grants.
func (f Facts) lacksLeaseRole() bool {
	return slices.ContainsFunc(f.Rights, func(r Rights) bool {
		forLeases := r.kind == role && (r.file == "rbac-base.yaml" || r.file == "rbac-leader-election.yaml")
		return forLeases && len(r.Denied) > 0 && r.without.impact != minor
	})
}

// lacksAny reports whether a right of these cluster-wide rules is denied.
func (f Facts) lacksAny(rules []rbacv1.PolicyRule) bool {
	return slices.ContainsFunc(need{}.rights(rules), func(wanted right) bool {
		return slices.ContainsFunc(f.Rights, func(r Rights) bool { return slices.Contains(r.denied, wanted) })
	})
}

// rightsCommand returns the command that prints rights which the sidecar lacks, "" if it would print none of those.
func (o *command) rightsCommand(s Settings, f Facts) string {
	classes := classesOf(s.Driver, f.Classes)
	helps := f.lacksLeaseRole() || f.lacksAny(classRules(classes, s.deleteDelay))
	if s.deployed == nil || !helps {
		return ""
	}
	flag := "--print-rights"
	if len(classes) == 0 {
		flag = "--print-role"
	}
	command := fmt.Sprintf("%s check %s -n %s %s", hint.PluginName, o.workload.Arg(), s.Sidecar.Namespace, flag)
	if o.container != "" {
		command += " -c " + o.container
	}
	if s.Driver != s.deployed.Driver { // The caller has named the driver or its socket.
		command += " --driver=" + hint.Word(s.Driver)
	}
	if o.IsSet("leader-election-namespace") {
		command += " --leader-election-namespace=" + s.Namespace
	}
	if s.delayGiven {
		command += " --delete-delay=" + delay.Format(s.deleteDelay)
	}
	return command
}
