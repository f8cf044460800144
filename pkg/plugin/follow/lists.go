package follow

import (
	"context"
	"errors"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
)

// This file has the requests behind the lists of a Reader. A large cluster has too many objects to
// keep in memory, so most functions keep only the objects and fields that package waits needs.

// pagedQuery asks for a resource in small pages. Little of each page is kept, so the size of a page
// determines the peak memory.
func pagedQuery(resource string) locate.Query {
	return locate.Query{Resource: resource, PageSize: 500}
}

// largeQuery is pagedQuery for a resource that can have an object for each volume.
func (r *Reader) largeQuery(resource string, largePage int64) locate.Query {
	query := pagedQuery(resource)
	if r.SavesRoundTrips {
		query.PageSize = largePage
	}
	return query
}

// listClaims returns all PVCs of a single namespace. For the whole cluster, it drops the healthy
// ones.
func (r *Reader) listClaims(ctx context.Context) (waits.Claims, error) {
	claims := waits.Claims{}
	add := func(claim *corev1.PersistentVolumeClaim) {
		if claim.Namespace == r.namespace || (r.namespace == metav1.NamespaceAll && r.Concerns(claim)) {
			claims[waits.KeyOf(claim)] = TrimmedClaim(claim)
		}
	}
	if r.AllClaims != nil {
		for _, claim := range r.AllClaims {
			add(claim)
		}
		return claims, nil
	}

	list := r.client.CoreV1().PersistentVolumeClaims(r.namespace).List
	return claims, locate.Each(ctx, pagedQuery("persistentvolumeclaims"), list, add)
}

// TrimmedClaim returns a shallow copy of a listed PVC, which doesn't keep its whole page in memory.
func TrimmedClaim(listed *corev1.PersistentVolumeClaim) *corev1.PersistentVolumeClaim {
	claim := *listed
	if !waits.ClaimWaits(listed) {
		// The managed fields serve only to find out when a node was selected for a waiting PVC.
		claim.ManagedFields = nil
	}
	return &claim
}

// podLister returns a lister for the pods for which keep is true.
func (r *Reader) podLister(keep func(*corev1.Pod) bool) lister[waits.Pods] {
	return func(ctx context.Context) (waits.Pods, error) { return r.listPods(ctx, keep) }
}

func (r *Reader) listPods(ctx context.Context, keep func(*corev1.Pod) bool) (waits.Pods, error) {
	pods := waits.Pods{}
	list := r.client.CoreV1().Pods(r.namespace).List
	err := locate.Each(ctx, r.largeQuery("pods", 2000), list, func(pod *corev1.Pod) {
		if r.OnPod != nil {
			r.OnPod(pod)
		}
		if keep(pod) {
			pods.Add(pod)
		}
	})
	return pods, err
}

// listWorkloads reads Deployments, StatefulSets and DaemonSets. For a single namespace, it also
// reads Jobs.
func (r *Reader) listWorkloads(ctx context.Context) (waits.Workloads, error) {
	// Each kind has its own result, so that the order doesn't depend on which list arrives first.
	var byKind [4]waits.Workloads
	var errs [4]error
	apps := r.client.AppsV1()
	reads := []func(){
		func() {
			byKind[0], errs[0] = listKind[appsv1.Deployment](ctx, "deployments", apps.Deployments(r.namespace).List)
		},
		func() {
			byKind[1], errs[1] = listKind[appsv1.StatefulSet](ctx, "statefulsets", apps.StatefulSets(r.namespace).List)
		},
		func() {
			byKind[2], errs[2] = listKind[appsv1.DaemonSet](ctx, "daemonsets", apps.DaemonSets(r.namespace).List)
		},
	}
	if r.namespace != metav1.NamespaceAll {
		reads = append(reads, func() {
			byKind[3], errs[3] = listKind[batchv1.Job](ctx, "jobs", r.client.BatchV1().Jobs(r.namespace).List)
			if apierrors.IsForbidden(errs[3]) {
				errs[3] = nil // The ClusterRole of an earlier release has no rule for Jobs.
			}
		})
	}
	locate.Together(reads...)

	workloads := waits.Workloads{}
	for _, ofKind := range byKind {
		for namespace, summaries := range ofKind {
			workloads[namespace] = append(workloads[namespace], summaries...)
		}
	}
	return workloads, errors.Join(errs[:]...)
}

// listKind returns the workloads of one kind.
func listKind[T any, L interface {
	metav1.ListInterface
	runtime.Object
}](ctx context.Context, resource string, list func(context.Context, metav1.ListOptions) (L, error)) (waits.Workloads, error) {
	workloads := waits.Workloads{}
	add := func(object *T) { workloads.Add(any(object).(metav1.Object)) }
	return workloads, locate.Each(ctx, pagedQuery(resource), list, add)
}

func (r *Reader) listStatefulSets(ctx context.Context) (map[types.UID]*appsv1.StatefulSet, error) {
	byUID := map[types.UID]*appsv1.StatefulSet{}
	list := r.client.AppsV1().StatefulSets(r.namespace).List
	err := locate.Each(ctx, pagedQuery("statefulsets"), list, func(set *appsv1.StatefulSet) {
		byUID[set.UID] = set
	})
	return byUID, err
}

// eventLister returns a lister for the events about one kind of object for which keep is true.
func (r *Reader) eventLister(kind, namespace string, keep func(*corev1.Event) bool) lister[waits.Events] {
	return func(ctx context.Context) (waits.Events, error) { return r.listEvents(ctx, kind, namespace, keep) }
}

func (r *Reader) listEvents(
	ctx context.Context,
	kind, namespace string,
	keep func(*corev1.Event) bool,
) (waits.Events, error) {
	query := pagedQuery("events")
	query.Fields = "involvedObject.kind=" + kind

	events := waits.Events{}
	err := locate.Each(ctx, query, r.client.CoreV1().Events(namespace).List, func(event *corev1.Event) {
		if !keep(event) {
			return
		}
		event.ObjectMeta = metav1.ObjectMeta{}
		uid := event.InvolvedObject.UID
		events[uid] = append(events[uid], event.DeepCopy()) // Without a copy, the whole page stays in memory.
	})
	return events, err
}

func (r *Reader) listQuotas(ctx context.Context) (map[types.NamespacedName]*corev1.ResourceQuota, error) {
	quotas := map[types.NamespacedName]*corev1.ResourceQuota{}
	list := r.client.CoreV1().ResourceQuotas(r.namespace).List
	err := locate.Each(ctx, pagedQuery("resourcequotas"), list, func(quota *corev1.ResourceQuota) {
		quotas[waits.KeyOf(quota)] = quota
	})
	return quotas, err
}

// listNamespaces returns all namespaces, or only that of the Reader. If that namespace doesn't exist,
// the result is empty, and there is no error.
func (r *Reader) listNamespaces(ctx context.Context) (map[string]*corev1.Namespace, error) {
	byName := map[string]*corev1.Namespace{}
	add := func(namespace *corev1.Namespace) {
		byName[namespace.Name] = &corev1.Namespace{
			CreationTimestamp: namespace.CreationTimestamp,
			DeletionTimestamp: namespace.DeletionTimestamp,
			Status:            namespace.Status,
		}
	}
	if r.namespace == metav1.NamespaceAll {
		err := locate.Each(ctx, pagedQuery("namespaces"), r.client.CoreV1().Namespaces().List, add)
		return byName, err
	}

	namespace, err := r.client.CoreV1().Namespaces().Get(ctx, r.namespace, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return byName, nil
	}
	if err != nil {
		return nil, &locate.ListError{Resource: "namespaces", Err: err}
	}
	add(namespace)
	return byName, nil
}

// listNodes returns all nodes, with only the fields that decide whether a pod can run there.
func (r *Reader) listNodes(ctx context.Context) ([]*corev1.Node, error) {
	var nodes []*corev1.Node
	err := locate.Each(ctx, pagedQuery("nodes"), r.client.CoreV1().Nodes().List, func(node *corev1.Node) {
		nodes = append(nodes, &corev1.Node{
			Name:   node.Name,
			Labels: node.Labels,
			Spec:   corev1.NodeSpec{Unschedulable: node.Spec.Unschedulable, Taints: node.Spec.Taints},
			Status: corev1.NodeStatus{Conditions: node.Status.Conditions},
		})
	})
	return nodes, err
}

func (r *Reader) listCSINodes(ctx context.Context) (map[string]*storagev1.CSINode, error) {
	byName := map[string]*storagev1.CSINode{}
	list := r.client.StorageV1().CSINodes().List
	err := locate.Each(ctx, r.largeQuery("csinodes", 5000), list, func(csiNode *storagev1.CSINode) {
		byName[csiNode.Name] = csiNode
	})
	return byName, err
}

func (r *Reader) listCSIDrivers(ctx context.Context) (map[string]*storagev1.CSIDriver, error) {
	byName := map[string]*storagev1.CSIDriver{}
	list := r.client.StorageV1().CSIDrivers().List
	err := locate.Each(ctx, pagedQuery("csidrivers"), list, func(driver *storagev1.CSIDriver) {
		byName[driver.Name] = driver
	})
	return byName, err
}

// listAttachments returns the VolumeAttachments by the name of their PersistentVolume. It leaves out
// those of inline volumes, which have no PersistentVolume.
func (r *Reader) listAttachments(ctx context.Context) (map[string][]*storagev1.VolumeAttachment, error) {
	byPV := map[string][]*storagev1.VolumeAttachment{}
	list := r.client.StorageV1().VolumeAttachments().List
	query := r.largeQuery("volumeattachments", 5000)
	err := locate.Each(ctx, query, list, func(attachment *storagev1.VolumeAttachment) {
		attachment.ManagedFields = nil
		if pvName := attachment.Spec.Source.PersistentVolumeName; pvName != nil {
			byPV[*pvName] = append(byPV[*pvName], attachment)
		}
	})
	return byPV, err
}

// listCapacities returns the CSIStorageCapacity objects by the name of their StorageClass. It reads
// all namespaces, because these objects are in the namespace of their driver, and not in that of a
// PVC.
func (r *Reader) listCapacities(ctx context.Context) (map[string][]*storagev1.CSIStorageCapacity, error) {
	byClass := map[string][]*storagev1.CSIStorageCapacity{}
	list := r.client.StorageV1().CSIStorageCapacities(metav1.NamespaceAll).List
	err := locate.Each(ctx, pagedQuery("csistoragecapacities"), list, func(capacity *storagev1.CSIStorageCapacity) {
		capacity.ObjectMeta = metav1.ObjectMeta{}
		byClass[capacity.StorageClassName] = append(byClass[capacity.StorageClassName], capacity)
	})
	return byClass, err
}
