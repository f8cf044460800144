package preflight

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

// manifests is the answer of --print-role. Its table is YAML documents, and its JSON a List, so kubectl applies each form.
type manifests struct {
	metav1.TypeMeta
	Items []runtime.Object `json:"items"`

	documents []byte
}

// WriteTable implements query.Answer.
func (m manifests) WriteTable(p *query.Page, _ bool) {
	for line := range strings.Lines(string(m.documents)) {
		p.Linef("%s", strings.TrimSuffix(line, "\n"))
	}
}

// leaseRole returns the Role for Leases and its binding for the sidecar of the workload, whether it has them or not.
func (o *command) leaseRole(ctx context.Context) (query.Answer, error) {
	clients, err := query.ReadOnlyClients(ctx, o.Options)
	if err != nil {
		return nil, err
	}
	_, sidecar, err := o.readSidecar(ctx, clients.Core)
	if err != nil {
		return nil, err
	}
	opts, err := o.OfSidecar(sidecar)
	switch {
	case err != nil:
		return nil, fmt.Errorf("the namespace of the Leases depends on the sidecar's arguments: %w", err)
	case opts.OwnKubeconfig:
		return nil, errors.New("the sidecar has a kubeconfig of its own, so a Role for its service account does not help: " +
			"grant the rules of deploy/swap/rbac.yaml to the user of that kubeconfig")
	case len(opts.Unresolved) > 0 && !o.IsSet("leader-election-namespace"):
		return nil, fmt.Errorf("the namespace of the Leases is not certain: %w; add --leader-election-namespace to this command",
			errors.Join(opts.Unresolved...))
	}
	rules, err := shippedRules(need{file: "../swap/rbac.yaml", kind: role})
	if err != nil {
		return nil, err
	}
	// The name differs from that in deploy/swap. Helm deletes that Role at the first upgrade without the post-renderer.
	meta := metav1.ObjectMeta{Name: "csi-provisioner-leases:" + sidecar.Namespace + ":" + sidecar.ServiceAccount, Namespace: opts.LeaseNamespace()}
	version := rbacv1.SchemeGroupVersion.String()
	m := manifests{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "List"}, Items: []runtime.Object{
		&rbacv1.Role{TypeMeta: metav1.TypeMeta{APIVersion: version, Kind: role}, ObjectMeta: meta, Rules: rules},
		&rbacv1.RoleBinding{
			TypeMeta: metav1.TypeMeta{APIVersion: version, Kind: "RoleBinding"}, ObjectMeta: meta,
			Subjects: []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: sidecar.Namespace, Name: sidecar.ServiceAccount}},
			RoleRef:  rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: role, Name: meta.Name},
		},
	}}
	for _, item := range m.Items {
		document, err := yaml.Marshal(item)
		if err != nil {
			return nil, err
		}
		m.documents = slices.Concat(m.documents, []byte("---\n"), document)
	}
	return m, nil
}

// lacksLeaseRole reports whether crash safety or the election fails for a right that the printed Role grants.
func (f Facts) lacksLeaseRole() bool {
	return slices.ContainsFunc(f.Rights, func(r Rights) bool {
		forLeases := r.kind == role && (r.file == "rbac-base.yaml" || r.file == "rbac-leader-election.yaml")
		return forLeases && len(r.Denied) > 0 && r.without.impact != minor
	})
}
