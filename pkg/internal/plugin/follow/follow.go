package follow

import (
	"context"
	"errors"
	"sync"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// Reader is a waits.Cluster that reads from the API server. The caller sets Now, PVs and Classes,
// and may replace the lists that it already has.
type Reader struct {
	waits.Cluster
	// Err joins the errors of the lists that were needed so far.
	Err error

	client    kubernetes.Interface
	namespace string
}

// New returns a Reader for the PVCs of a namespace, or of all if that is empty.
func New(ctx context.Context, client kubernetes.Interface, namespace string) *Reader {
	r := &Reader{client: client, namespace: namespace}
	r.Cluster = waits.Cluster{
		Claims:       lazy(ctx, r, r.claims),
		Pods:         lazy(ctx, r, r.pods(func(*corev1.Pod) bool { return true })),
		TroubledPods: lazy(ctx, r, r.pods(waits.IsTroubled)),
		Workloads:    lazy(ctx, r, r.workloads),
		Events:       map[string]waits.Lazy[waits.Events]{},
		Quotas:       lazy(ctx, r, r.quotas),
		Namespaces:   lazy(ctx, r, r.namespaces),
		Nodes:        lazy(ctx, r, r.nodes),
		CSINodes:     lazy(ctx, r, r.csiNodes),
		CSIDrivers:   lazy(ctx, r, r.csiDrivers),
		Attachments:  lazy(ctx, r, r.attachments),
		Capacities:   lazy(ctx, r, r.capacities),
		StatefulSets: lazy(ctx, r, r.statefulSets),
	}
	if namespace != metav1.NamespaceAll { // One namespace has few enough pods to list them only once.
		r.TroubledPods = r.Pods
	}
	for _, kind := range []string{wellknown.KindClaim, "Pod", "StatefulSet", "DaemonSet", "Job"} {
		r.Events[kind] = lazy(ctx, r, r.events(kind, namespace, r.NeedsEvent))
	}
	r.Events[waits.KindClass] = lazy(ctx, r, r.events(waits.KindClass, metav1.NamespaceDefault, r.NeedsEvent))
	r.SchedulingEvents = lazy(ctx, r, r.events("Pod", namespace, waits.MayBeAboutScheduling))
	return r
}

func lazy[T any](ctx context.Context, r *Reader, read func(context.Context) (T, error)) waits.Lazy[T] {
	return sync.OnceValues(func() (T, error) {
		objects, err := read(ctx)
		r.Err = errors.Join(r.Err, err)
		return objects, err
	})
}

// paged asks for small pages. Little of each is kept, so their size determines the peak memory.
func paged(resource, fields string) locate.Query {
	return locate.Query{Resource: resource, Fields: fields, PageSize: 500}
}

func (r *Reader) claims(ctx context.Context) (waits.Claims, error) {
	all := waits.Claims{}
	list := r.client.CoreV1().PersistentVolumeClaims(r.namespace).List
	return all, locate.Each(ctx, paged("persistentvolumeclaims", ""), list, func(claim *corev1.PersistentVolumeClaim) {
		if !waits.ClaimWaits(claim) {
			claim.ManagedFields = nil // They tell only when a node was selected.
		}
		if r.namespace != metav1.NamespaceAll || r.Concerns(claim) {
			all[waits.KeyOf(claim)] = new(*claim) // Without a copy, its whole page stays in memory.
		}
	})
}

func (r *Reader) pods(keep func(*corev1.Pod) bool) func(context.Context) (waits.Pods, error) {
	return func(ctx context.Context) (waits.Pods, error) {
		all := waits.Pods{}
		return all, locate.Each(ctx, paged("pods", ""), r.client.CoreV1().Pods(r.namespace).List, func(pod *corev1.Pod) {
			if keep(pod) {
				all.Add(pod)
			}
		})
	}
}

func (r *Reader) workloads(ctx context.Context) (waits.Workloads, error) {
	all := waits.Workloads{}
	apps := r.client.AppsV1()
	err := errors.Join(
		locate.Each(ctx, paged("deployments", ""), apps.Deployments(r.namespace).List, func(o *appsv1.Deployment) { all.Add(o) }),
		locate.Each(ctx, paged("statefulsets", ""), apps.StatefulSets(r.namespace).List, func(o *appsv1.StatefulSet) { all.Add(o) }),
		locate.Each(ctx, paged("daemonsets", ""), apps.DaemonSets(r.namespace).List, func(o *appsv1.DaemonSet) { all.Add(o) }),
	)
	if r.namespace == metav1.NamespaceAll {
		return all, err
	}

	// The ClusterRole of an earlier release has no rule for Jobs.
	jobsErr := locate.Each(ctx, paged("jobs", ""), r.client.BatchV1().Jobs(r.namespace).List, func(o *batchv1.Job) { all.Add(o) })
	if apierrors.IsForbidden(jobsErr) {
		return all, err
	}
	return all, errors.Join(err, jobsErr)
}

func (r *Reader) statefulSets(ctx context.Context) (map[types.UID]*appsv1.StatefulSet, error) {
	all := map[types.UID]*appsv1.StatefulSet{}
	list := r.client.AppsV1().StatefulSets(r.namespace).List
	return all, locate.Each(ctx, paged("statefulsets", ""), list, func(set *appsv1.StatefulSet) { all[set.UID] = set })
}

func (r *Reader) events(kind, namespace string, keep func(*corev1.Event) bool) func(context.Context) (waits.Events, error) {
	return func(ctx context.Context) (waits.Events, error) {
		all := waits.Events{}
		list := r.client.CoreV1().Events(namespace).List
		return all, locate.Each(ctx, paged("events", "involvedObject.kind="+kind), list, func(event *corev1.Event) {
			if uid := event.InvolvedObject.UID; keep(event) {
				event.ObjectMeta = metav1.ObjectMeta{}
				all[uid] = append(all[uid], event.DeepCopy()) // Without a copy, its whole page stays in memory.
			}
		})
	}
}

func (r *Reader) quotas(ctx context.Context) (map[types.NamespacedName]*corev1.ResourceQuota, error) {
	all := map[types.NamespacedName]*corev1.ResourceQuota{}
	list := r.client.CoreV1().ResourceQuotas(r.namespace).List
	return all, locate.Each(ctx, paged("resourcequotas", ""), list, func(quota *corev1.ResourceQuota) { all[waits.KeyOf(quota)] = quota })
}

func (r *Reader) namespaces(ctx context.Context) (map[string]*corev1.Namespace, error) {
	all := map[string]*corev1.Namespace{}
	add := func(namespace *corev1.Namespace) {
		all[namespace.Name] = &corev1.Namespace{
			ObjectMeta: metav1.ObjectMeta{CreationTimestamp: namespace.CreationTimestamp, DeletionTimestamp: namespace.DeletionTimestamp},
			Status:     namespace.Status,
		}
	}
	if r.namespace == metav1.NamespaceAll {
		return all, locate.Each(ctx, paged("namespaces", ""), r.client.CoreV1().Namespaces().List, add)
	}

	namespace, err := r.client.CoreV1().Namespaces().Get(ctx, r.namespace, metav1.GetOptions{})
	if err == nil {
		add(namespace)
	} else if !apierrors.IsNotFound(err) {
		return nil, &locate.ListError{Resource: "namespaces", Err: err}
	}
	return all, nil
}

func (r *Reader) nodes(ctx context.Context) (all []*corev1.Node, _ error) {
	err := locate.Each(ctx, paged("nodes", ""), r.client.CoreV1().Nodes().List, func(node *corev1.Node) {
		all = append(all, &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: node.Name, Labels: node.Labels},
			Spec:       corev1.NodeSpec{Unschedulable: node.Spec.Unschedulable, Taints: node.Spec.Taints},
			Status:     corev1.NodeStatus{Conditions: node.Status.Conditions},
		})
	})
	return all, err
}

func (r *Reader) csiNodes(ctx context.Context) (map[string]*storagev1.CSINode, error) {
	all := map[string]*storagev1.CSINode{}
	return all, locate.Each(ctx, paged("csinodes", ""), r.client.StorageV1().CSINodes().List, func(n *storagev1.CSINode) { all[n.Name] = n })
}

func (r *Reader) csiDrivers(ctx context.Context) (map[string]*storagev1.CSIDriver, error) {
	all := map[string]*storagev1.CSIDriver{}
	return all, locate.Each(ctx, paged("csidrivers", ""), r.client.StorageV1().CSIDrivers().List, func(d *storagev1.CSIDriver) { all[d.Name] = d })
}

func (r *Reader) attachments(ctx context.Context) (map[string][]*storagev1.VolumeAttachment, error) {
	all := map[string][]*storagev1.VolumeAttachment{}
	list := r.client.StorageV1().VolumeAttachments().List
	return all, locate.Each(ctx, paged("volumeattachments", ""), list, func(a *storagev1.VolumeAttachment) {
		a.ManagedFields = nil
		if pv := a.Spec.Source.PersistentVolumeName; pv != nil {
			all[*pv] = append(all[*pv], a)
		}
	})
}

func (r *Reader) capacities(ctx context.Context) (map[string][]*storagev1.CSIStorageCapacity, error) {
	all := map[string][]*storagev1.CSIStorageCapacity{}
	list := r.client.StorageV1().CSIStorageCapacities(metav1.NamespaceAll).List
	return all, locate.Each(ctx, paged("csistoragecapacities", ""), list, func(c *storagev1.CSIStorageCapacity) {
		c.ObjectMeta = metav1.ObjectMeta{}
		all[c.StorageClassName] = append(all[c.StorageClassName], c)
	})
}
