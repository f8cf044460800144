package locate

import (
	"context"
	"errors"

	authorizationv1 "k8s.io/api/authorization/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
)

// Deployed is a workload with a sidecar, which may be external-provisioner.
type Deployed struct {
	*workload.Workload
	Container *corev1.Container
	Pods      []*corev1.Pod
	// Driver is the one that it serves, "" if unknown; see Inventory.Assign.
	Driver string
	// Options are those of the sidecar, nil if none can be read. OptionsErr says why some or all are missing.
	Options    *options.Sidecar
	OptionsErr error
	// Rights are nil if the caller may not review them.
	Rights *Rights
}

// Rights are those of a sidecar's service account.
type Rights struct {
	Account string
	// Denied has the missing rights without which nothing is provisioned, and DeniedLeases those on Leases.
	Denied, DeniedLeases []string
}

// newDeployed returns a workload that has a sidecar.
func newDeployed(w *workload.Workload) *Deployed {
	container, _ := workload.Container(&w.Pod.Spec, "")
	return &Deployed{Workload: w, Container: container}
}

// Inspect returns the sidecar of one pod.
func (s Survey) Inspect(ctx context.Context, pod *corev1.Pod) (*Deployed, error) {
	if _, err := workload.Container(&pod.Spec, ""); err != nil {
		return nil, err
	}
	d := newDeployed(workload.OfPod(pod))
	d.Pods = []*corev1.Pod{pod}
	s.inspect(ctx, d)
	return d, nil
}

// inspect reads the options and the rights.
func (s Survey) inspect(ctx context.Context, d *Deployed) {
	sidecar, err := workload.Find(ctx, s.Client, d.Pod, "")
	if err == nil {
		d.Options, err = s.Caller.OfSidecar(sidecar)
	}
	if d.OptionsErr = err; err != nil {
		return
	}
	d.OptionsErr = errors.Join(d.Options.Unresolved...)
	if !d.Options.OwnKubeconfig {
		d.Rights = s.review(ctx, sidecar, d.LeaseNamespace())
	}
}

// review asks for the rights that are missing most often; check asks for all. It returns nil if it gets no answer.
func (s Survey) review(ctx context.Context, sidecar *workload.Sidecar, leaseNamespace string) *Rights {
	rights := &Rights{Account: sidecar.Namespace + "/" + sidecar.ServiceAccount}
	for _, right := range []authorizationv1.ResourceAttributes{
		{Verb: "list", Resource: "persistentvolumeclaims"},
		{Verb: "list", Resource: "persistentvolumes"},
		{Verb: "list", Resource: "storageclasses", Group: storagev1.GroupName},
		{Verb: "create", Resource: "persistentvolumes"},
		{Verb: "create", Resource: "leases", Group: coordinationv1.GroupName, Namespace: leaseNamespace},
		{Verb: "update", Resource: "leases", Group: coordinationv1.GroupName, Namespace: leaseNamespace},
	} {
		answer, err := s.Client.AuthorizationV1().SubjectAccessReviews().Create(ctx, &authorizationv1.SubjectAccessReview{
			Spec: authorizationv1.SubjectAccessReviewSpec{
				ResourceAttributes: &right,
				User:               "system:serviceaccount:" + sidecar.Namespace + ":" + sidecar.ServiceAccount,
				Groups:             []string{"system:serviceaccounts", "system:serviceaccounts:" + sidecar.Namespace, "system:authenticated"},
			},
		}, metav1.CreateOptions{})
		switch {
		case err != nil:
			return nil
		case answer.Status.Allowed:
		case right.Resource == "leases":
			rights.DeniedLeases = append(rights.DeniedLeases, right.Verb+" leases")
		default:
			rights.Denied = append(rights.Denied, right.Verb+" "+right.Resource)
		}
	}
	return rights
}

// LeaseNamespace returns the namespace of the sidecar's Leases.
func (d *Deployed) LeaseNamespace() string {
	if d.Options == nil {
		return d.Pod.Namespace
	}
	return d.Options.LeaseNamespace()
}

// PerNode reports whether each pod serves only its node.
func (d *Deployed) PerNode() bool { return d.Options != nil && d.Options.Node.Enabled }

// Fault returns what keeps the sidecar of one of the pods from working.
func (d *Deployed) Fault(pod *corev1.Pod) workload.Fault {
	return workload.FaultOf(pod, d.Container.Name)
}

// Holder returns the pod with that holderIdentity, nil for none.
func (d *Deployed) Holder(identity string) *corev1.Pod {
	for _, pod := range d.Pods {
		if workload.Holds(pod, identity) {
			return pod
		}
	}
	return nil
}
