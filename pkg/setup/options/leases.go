package options

import (
	"context"
	"fmt"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordinationclient "k8s.io/client-go/kubernetes/typed/coordination/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
)

// operationLeases returns the client for the Leases in which the sidecar records unfinished
// CreateVolume operations. The client never falls back to another namespace, because a later process
// might then look for the records in the wrong place.
func (o *Options) operationLeases(clients *cluster.Clients) coordinationclient.LeaseInterface {
	leases := clients.Operations.CoordinationV1().Leases(o.LeaseNamespace())
	if o.Election.Namespace != "" {
		return leases
	}
	return podNamespaceLeases{leases}
}

// podNamespaceLeases is the Lease client for the pod's own namespace, which is the default. With a
// hosted control plane, the pod may run in another cluster than the one that it serves. The API
// server of the served cluster may then lack that namespace.
type podNamespaceLeases struct {
	coordinationclient.LeaseInterface
}

// Create creates a Lease. If the namespace doesn't exist, the error wraps apierr.ErrNoPodNamespace.
// Only Create can tell, because for other verbs NotFound may refer to the Lease itself.
func (l podNamespaceLeases) Create(
	ctx context.Context, lease *coordinationv1.Lease, opts metav1.CreateOptions,
) (*coordinationv1.Lease, error) {
	created, err := l.LeaseInterface.Create(ctx, lease, opts)
	if apierrors.IsNotFound(err) {
		err = fmt.Errorf("%w; create it, or set --leader-election-namespace: %w", apierr.ErrNoPodNamespace, err)
	}
	return created, err
}
