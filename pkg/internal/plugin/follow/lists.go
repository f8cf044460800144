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
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
)

// This file has the requests behind the lists of a Reader. A large cluster has too many objects to
// keep in memory, so most functions keep only the objects and fields that package waits needs.

// pagedQuery asks for a resource in small pages. Little of each page is kept, so the size of a page
// determines the peak memory.
func pagedQuery(resource string) locate.Query {
	return locate.Query{Resource: resource, PageSize: 500}
}

// listClaims returns all PVCs of a single namespace. For the whole cluster, it drops the healthy
// ones.
func (r *Reader) listClaims(ctx context.Context) (waits.Claims, error) {
	claims := waits.Claims{}
	list := r.client.CoreV1().PersistentVolumeClaims(r.namespace).List
	err := locate.Each(ctx, pagedQuery("persistentvolumeclaims"), list, func(claim *corev1.PersistentVolumeClaim) {
		if !waits.ClaimWaits(claim) {
			// The managed fields serve only to find out when a node was selected for a waiting PVC.
			claim.ManagedFields = nil
		}
		if r.namespace != metav1.NamespaceAll || r.Concerns(claim) {
			claims[waits.KeyOf(claim)] = new(*claim) // Without a copy, the whole page stays in memory.
		}
	})
	return claims, err
}

// podLister returns a lister for the pods for which keep is true.
func (r *Reader) podLister(keep func(*corev1.Pod) bool) lister[waits.Pods] {
	return func(ctx context.Context) (waits.Pods, error) { return r.listPods(ctx, keep) }
}

func (r *Reader) listPods(ctx context.Context, keep func(*corev1.Pod) bool) (waits.Pods, error) {
	pods := waits.Pods{}
	list := r.client.CoreV1().Pods(r.namespace).List
	err := locate.Each(ctx, pagedQuery("pods"), list, func(pod *corev1.Pod) {
		if keep(pod) {
			pods.Add(pod)
		}
	})
	return pods, err
}

// listWorkloads reads Deployments, StatefulSets and DaemonSets. For a single namespace, it also
// reads Jobs.
func (r *Reader) listWorkloads(ctx context.Context) (waits.Workloads, error) {
	workloads := waits.Workloads{}
	apps := r.client.AppsV1()
	deploymentsErr := locate.Each(ctx, pagedQuery("deployments"), apps.Deployments(r.namespace).List,
		func(deployment *appsv1.Deployment) { workloads.Add(deployment) })
	statefulSetsErr := locate.Each(ctx, pagedQuery("statefulsets"), apps.StatefulSets(r.namespace).List,
		func(set *appsv1.StatefulSet) { workloads.Add(set) })
	daemonSetsErr := locate.Each(ctx, pagedQuery("daemonsets"), apps.DaemonSets(r.namespace).List,
		func(set *appsv1.DaemonSet) { workloads.Add(set) })
	err := errors.Join(deploymentsErr, statefulSetsErr, daemonSetsErr)
	if r.namespace == metav1.NamespaceAll {
		return workloads, err
	}

	jobsErr := locate.Each(ctx, pagedQuery("jobs"), r.client.BatchV1().Jobs(r.namespace).List,
		func(job *batchv1.Job) { workloads.Add(job) })
	if apierrors.IsForbidden(jobsErr) {
		// This isn't an error, because the ClusterRole of an earlier release has no rule for Jobs.
		return workloads, err
	}
	return workloads, errors.Join(err, jobsErr)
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
	err := locate.Each(ctx, pagedQuery("csinodes"), list, func(csiNode *storagev1.CSINode) {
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
	err := locate.Each(ctx, pagedQuery("volumeattachments"), list, func(attachment *storagev1.VolumeAttachment) {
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
