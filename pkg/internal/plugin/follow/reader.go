package follow

import (
	"context"
	"errors"
	"sync"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// Reader is a waits.Cluster that reads from the API server. The caller sets Now, PVs and Classes,
// and may replace the lists that it has already read.
type Reader struct {
	waits.Cluster
	// Err joins the errors of all lists that have been read so far.
	Err error

	client kubernetes.Interface
	// namespace limits the lists of namespaced objects. It is empty for all namespaces.
	namespace string
}

// New returns a Reader for the PVCs of a namespace, or of all namespaces if namespace is empty. It
// sends no request. All later requests of the Reader use ctx.
func New(ctx context.Context, client kubernetes.Interface, namespace string) *Reader {
	r := &Reader{client: client, namespace: namespace}
	r.Cluster = waits.Cluster{
		Claims:       lazy(ctx, r, r.listClaims),
		Pods:         lazy(ctx, r, r.podLister(func(*corev1.Pod) bool { return true })),
		TroubledPods: lazy(ctx, r, r.podLister(waits.IsTroubled)),
		Workloads:    lazy(ctx, r, r.listWorkloads),
		Events:       map[string]waits.Lazy[waits.Events]{},
		Quotas:       lazy(ctx, r, r.listQuotas),
		Namespaces:   lazy(ctx, r, r.listNamespaces),
		Nodes:        lazy(ctx, r, r.listNodes),
		CSINodes:     lazy(ctx, r, r.listCSINodes),
		CSIDrivers:   lazy(ctx, r, r.listCSIDrivers),
		Attachments:  lazy(ctx, r, r.listAttachments),
		Capacities:   lazy(ctx, r, r.listCapacities),
		StatefulSets: lazy(ctx, r, r.listStatefulSets),
	}
	if namespace != metav1.NamespaceAll {
		// One namespace has few enough pods to keep them all, which saves a second list.
		r.TroubledPods = r.Pods
	}

	for _, kind := range []string{wellknown.KindClaim, "Pod", "StatefulSet", "DaemonSet", "Job"} {
		r.Events[kind] = lazy(ctx, r, r.eventLister(kind, namespace, r.NeedsEvent))
	}
	// A StorageClass is cluster-scoped, so its events are in the default namespace.
	r.Events[waits.KindClass] = lazy(ctx, r, r.eventLister(waits.KindClass, metav1.NamespaceDefault, r.NeedsEvent))
	r.SchedulingEvents = lazy(ctx, r, r.eventLister("Pod", namespace, waits.MayBeAboutScheduling))
	return r
}

// lister reads one kind of object from the API server. With an error, it may return some of the
// objects.
type lister[T any] func(context.Context) (T, error)

// lazy returns a waits.Lazy that calls list when it is first used, and adds any error to r.Err.
func lazy[T any](ctx context.Context, r *Reader, list lister[T]) waits.Lazy[T] {
	return sync.OnceValues(func() (T, error) {
		objects, err := list(ctx)
		r.Err = errors.Join(r.Err, err)
		return objects, err
	})
}
