package preflight

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/deploy"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// Facts are read from the API server. An error field is set if the facts before it could not be read.
type Facts struct {
	// User is the name of the caller.
	User string
	// Rights are those that the settings need.
	Rights []Rights
	// NoSnapshots and NoGrants report that the API server does not serve VolumeSnapshots or ReferenceGrants.
	NoSnapshots, NoGrants bool
	// NoAttributesClasses reports the same for VolumeAttributesClasses.
	NoAttributesClasses bool
	KindsErr            error
	Classes             []storagev1.StorageClass
	ClassesErr          error
	CSIDriver           *storagev1.CSIDriver
	CSIDriverErr        error
	// Nodes is the number of nodes on which the driver is registered.
	Nodes    int
	NodesErr error
	Lease    *coordinationv1.Lease
	LeaseErr error
	Pod      *corev1.Pod
	PodErr   error
}

// Rights are the rights of one role in deploy/kubernetes. Denied has those that the caller lacks.
type Rights struct {
	need
	Denied []string
	Err    error
}

// Read reads the facts. It returns an error only if the API server cannot be reached.
func Read(ctx context.Context, client kubernetes.Interface, s Settings) (Facts, error) {
	var f Facts
	review, err := client.AuthenticationV1().SelfSubjectReviews().Create(ctx, &authenticationv1.SelfSubjectReview{}, metav1.CreateOptions{})
	if err != nil {
		return f, fmt.Errorf("ask the API server: %w", err)
	}
	f.User = review.Status.UserInfo.Username
	snapshots, err := cluster.HasKind(ctx, client.Discovery(), "snapshot.storage.k8s.io/v1", "VolumeSnapshot")
	grants, gerr := cluster.HasKind(ctx, client.Discovery(), "gateway.networking.k8s.io/v1beta1", "ReferenceGrant")
	attributes, aerr := cluster.HasKind(ctx, client.Discovery(), "storage.k8s.io/v1", "VolumeAttributesClass")
	f.NoSnapshots, f.NoGrants, f.NoAttributesClasses = !snapshots, !grants, !attributes
	f.KindsErr = errors.Join(err, gerr, aerr)
	classes, err := client.StorageV1().StorageClasses().List(ctx, metav1.ListOptions{})
	if f.ClassesErr = err; err == nil {
		f.Classes = classes.Items
	}
	f.CSIDriver, f.CSIDriverErr = client.StorageV1().CSIDrivers().Get(ctx, s.Driver, metav1.GetOptions{})
	f.Nodes, f.NodesErr = countNodes(ctx, client, s.Driver)
	f.Lease, f.LeaseErr = client.CoordinationV1().Leases(s.Namespace).Get(ctx, s.Lease, metav1.GetOptions{})
	if s.Pod != "" {
		f.Pod, f.PodErr = client.CoreV1().Pods(s.PodNamespace).Get(ctx, s.Pod, metav1.GetOptions{})
	}
	for _, n := range s.needs(f.namesSecrets(s.Driver)) {
		denied, err := deniedRights(ctx, client, n)
		f.Rights = append(f.Rights, Rights{need: n, Denied: denied, Err: err})
	}
	return f, nil
}

// countNodes returns the number of nodes on which the driver is registered.
func countNodes(ctx context.Context, client kubernetes.Interface, driver string) (int, error) {
	count := 0
	for node, err := range cluster.Items[storagev1.CSINode](ctx, client.StorageV1().CSINodes().List) {
		if err != nil {
			return 0, err
		}
		if slices.ContainsFunc(node.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == driver }) {
			count++
		}
	}
	return count, nil
}

// namesSecrets reports whether a class of the driver names a secret that the sidecar reads.
func (f Facts) namesSecrets(driver string) bool {
	for _, class := range f.Classes {
		if class.Provisioner == driver && (class.Parameters[wellknown.ParamSecretName] != "" || class.Parameters[wellknown.ParamProvisionerSecretName] != "") {
			return true
		}
	}
	return false
}

// deniedRights returns the rights of a role that the caller lacks.
func deniedRights(ctx context.Context, client kubernetes.Interface, n need) ([]string, error) {
	rules, err := shippedRules(n)
	if err != nil {
		return nil, err
	}
	var denied []string
	for _, rule := range rules {
		for _, resource := range rule.Resources {
			if slices.Contains(n.except, resource) {
				continue
			}
			right := authorizationv1.ResourceAttributes{Namespace: n.namespace, Group: rule.APIGroups[0], Resource: resource}
			needed := slices.DeleteFunc(slices.Clone(rule.Verbs), func(verb string) bool { return slices.Contains(n.except, verb) })
			verbs, err := deniedVerbs(ctx, client, right, needed)
			if err != nil {
				return nil, err
			}
			if len(verbs) > 0 {
				denied = append(denied, strings.Join(verbs, "/")+" of "+resource)
			}
		}
	}
	return denied, nil
}

func deniedVerbs(ctx context.Context, client kubernetes.Interface, right authorizationv1.ResourceAttributes, verbs []string) (denied []string, err error) {
	for _, verb := range verbs {
		right.Verb = verb
		ok, err := allowed(ctx, client, right)
		if !ok && err == nil && verb == "patch" && right.Resource == "persistentvolumes" { // update is used instead
			right.Verb = "update"
			ok, err = allowed(ctx, client, right)
		}
		if err != nil {
			return nil, err
		}
		if !ok {
			denied = append(denied, verb)
		}
	}
	return denied, nil
}

func allowed(ctx context.Context, client kubernetes.Interface, right authorizationv1.ResourceAttributes) (bool, error) {
	review, err := client.AuthorizationV1().SelfSubjectAccessReviews().Create(ctx, &authorizationv1.SelfSubjectAccessReview{
		Spec: authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: &right},
	}, metav1.CreateOptions{})
	if err != nil {
		return false, fmt.Errorf("ask for the right to %s %s: %w", right.Verb, right.Resource, err)
	}
	return review.Status.Allowed, nil
}

// shippedRules returns the rules of one role of a manifest.
func shippedRules(n need) ([]rbacv1.PolicyRule, error) {
	text, err := deploy.Rights.ReadFile("kubernetes/" + n.file)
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
