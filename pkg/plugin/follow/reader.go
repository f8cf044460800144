package follow

import (
	"context"
	"errors"
	"sync"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
)

// Reader is a waits.Cluster that reads from the API server. The caller sets Now, PVs and Classes,
// and may replace the lists that it has already read.
type Reader struct {
	waits.Cluster
	// VolumeEvents has the events of the PVs for which VolumeWaits is true.
	VolumeEvents waits.Lazy[waits.Events]
	// Err joins the errors of all lists that have been needed so far.
	Err error
	// AllClaims, if not nil, are the PVCs of the whole cluster. Claims then sends no request.
	AllClaims waits.Claims
	// OnPod, if set, is called with each pod that is listed.
	OnPod func(*corev1.Pod)
	// SavesRoundTrips asks for larger pages of the large lists, which takes more memory.
	SavesRoundTrips bool

	client kubernetes.Interface
	// namespace limits the lists of namespaced objects. It is empty for all namespaces.
	namespace string
	// isReadingAhead is true during ReadAhead.
	isReadingAhead bool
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
	// StorageClasses and PVs are cluster-scoped, so their events are in the default namespace.
	r.Events[waits.KindClass] = lazy(ctx, r, r.eventLister(waits.KindClass, metav1.NamespaceDefault, r.NeedsEvent))
	r.VolumeEvents = lazy(ctx, r, r.eventLister("PersistentVolume", metav1.NamespaceDefault, func(event *corev1.Event) bool {
		return r.VolumeWaits(event.InvolvedObject.Name)
	}))
	r.SchedulingEvents = lazy(ctx, r, r.eventLister("Pod", namespace, waits.MayBeAboutScheduling))
	return r
}

// VolumeWaits reports whether PVs has a PV of that name that waits for its deletion.
func (r *Reader) VolumeWaits(name string) bool {
	pv := r.PVs[name]
	return pv != nil && waits.VolumeWaits(pv)
}

// ReadAhead runs the reads at the same time. An error of a list that they use is added to Err only
// when that list is used again, because until then nobody has needed it. The reads must not use
// Claims or Events, which depend on other lists.
func (r *Reader) ReadAhead(reads ...func()) {
	r.isReadingAhead = true
	defer func() { r.isReadingAhead = false }()
	locate.Together(reads...)
}

// lister reads one kind of object from the API server. With an error, it may return some of the
// objects.
type lister[T any] func(context.Context) (T, error)

// lazy returns a waits.Lazy that calls list when it is first used, and adds any error to r.Err.
func lazy[T any](ctx context.Context, r *Reader, list lister[T]) waits.Lazy[T] {
	read := sync.OnceValues(func() (T, error) { return list(ctx) })
	var reporting sync.Once
	return func() (T, error) {
		objects, err := read()
		if !r.isReadingAhead {
			reporting.Do(func() { r.Err = errors.Join(r.Err, err) })
		}
		return objects, err
	}
}
