package waits

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// Lazy returns objects that are read when they are first needed. If it is nil, they are unknown.
type Lazy[T any] func() (T, error)

// Known returns the Lazy for objects that the caller has already read.
func Known[T any](objects T, err error) Lazy[T] {
	return func() (T, error) { return objects, err }
}

var errNotRead = errors.New("the objects were not read")

// in returns the objects, with an error if those of the namespace may be incomplete.
func (l Lazy[T]) in(namespace string) (objects T, err error) {
	if l == nil {
		return objects, errNotRead
	}
	objects, err = l()
	return objects, locate.ErrIn(namespace, err)
}

// seen returns the objects that could be read. It is for callers that conclude nothing from a
// missing one.
func (l Lazy[T]) seen() T {
	objects, _ := l.in(metav1.NamespaceAll)
	return objects
}

// Claims are PVCs by name.
type Claims = map[types.NamespacedName]*corev1.PersistentVolumeClaim

// Events are events by the UID of their object.
type Events = map[types.UID][]*corev1.Event

// Cluster has the objects between a PVC and the application that needs it. In the zero value, all
// of them are unknown. It is not safe for concurrent use.
type Cluster struct {
	Now time.Time
	// PVs and Classes are nil if they are unknown.
	PVs     map[string]*corev1.PersistentVolume
	Classes locate.Classes

	// Claims has at least the PVCs for which Concerns is true.
	Claims Lazy[Claims]
	// TroubledPods has at least those for which IsTroubled is true. It needs much less memory.
	Pods, TroubledPods Lazy[Pods]
	Workloads          Lazy[Workloads]
	// Events are by the kind of their object. Those for which NeedsEvent is true are enough.
	Events     map[string]Lazy[Events]
	Quotas     Lazy[map[types.NamespacedName]*corev1.ResourceQuota]
	Namespaces Lazy[map[string]*corev1.Namespace]
	Nodes      Lazy[[]*corev1.Node]
	CSINodes   Lazy[map[string]*storagev1.CSINode]
	CSIDrivers Lazy[map[string]*storagev1.CSIDriver]
	// Attachments are by PersistentVolume, and Capacities by StorageClass.
	Attachments Lazy[map[string][]*storagev1.VolumeAttachment]
	Capacities  Lazy[map[string][]*storagev1.CSIStorageCapacity]
	// Only SchedulingNotes reads these two. SchedulingEvents has the events of pods for which
	// MayBeAboutScheduling is true.
	SchedulingEvents Lazy[Events]
	StatefulSets     Lazy[map[types.UID]*appsv1.StatefulSet]

	// application has the pods that the user has asked about, and asked those among them that aren't
	// working; see AskAbout.
	application, asked []*corev1.Pod
	// nodeCheck is set by the first call of Loss that needs it.
	nodeCheck undo.NodeCheck
	// covered caches the results of hasCapacityObject, which thousands of PVCs may need for each node.
	covered map[classOnNode]bool
	// unbound caches the result of unboundPVs.
	unbound []*corev1.PersistentVolume
}

// KeyOf returns the namespace and name of an object.
func KeyOf(object metav1.Object) types.NamespacedName {
	return types.NamespacedName{Namespace: object.GetNamespace(), Name: object.GetName()}
}

// claim returns the PVC, or nil. isMissing tells a PVC that doesn't exist from an unknown one.
func (c *Cluster) claim(namespace, name string) (_ *corev1.PersistentVolumeClaim, isMissing bool) {
	claims, err := c.Claims.in(namespace)
	claim := claims[types.NamespacedName{Namespace: namespace, Name: name}]
	return claim, claim == nil && err == nil
}

// PodsOf returns the pods that use the PVC. With an error, some may be missing.
func (c *Cluster) PodsOf(claim *corev1.PersistentVolumeClaim) ([]*corev1.Pod, error) {
	source := c.Pods
	if claim.Spec.VolumeName == "" && claim.DeletionTimestamp == nil { // No pod can have started.
		source = c.TroubledPods
	}
	pods, err := source.in(claim.Namespace)
	return pods.using(claim), err
}

// Pods are pods by the PVCs that they name.
type Pods map[types.NamespacedName][]*corev1.Pod

// Add keeps the fields of the pod that this package needs. Whole pods may take more memory than all
// other objects.
func (p Pods) Add(pod *corev1.Pod) {
	names := claimNames(pod)
	if len(names) == 0 {
		return
	}

	short := trimPod(pod)
	for _, name := range names {
		key := types.NamespacedName{Namespace: pod.Namespace, Name: name}
		p[key] = append(p[key], short)
	}
}

func (p Pods) using(claim *corev1.PersistentVolumeClaim) []*corev1.Pod {
	return filter(p[KeyOf(claim)], func(pod *corev1.Pod) bool { return Uses(pod, claim) })
}

func trimPod(pod *corev1.Pod) *corev1.Pod {
	short := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace:         pod.Namespace,
			Name:              pod.Name,
			UID:               pod.UID,
			CreationTimestamp: pod.CreationTimestamp,
			DeletionTimestamp: pod.DeletionTimestamp,
			Finalizers:        pod.Finalizers,
		},
		Spec:   corev1.PodSpec{NodeName: pod.Spec.NodeName, SchedulerName: pod.Spec.SchedulerName, Volumes: pod.Spec.Volumes},
		Status: corev1.PodStatus{Phase: pod.Status.Phase, Conditions: pod.Status.Conditions},
	}
	hasUnmountedClaim := slices.ContainsFunc(claimNames(pod), func(claim string) bool { return leavesUnmounted(pod, claim) })
	if !IsTroubled(pod) && !hasUnmountedClaim {
		return short
	}

	if setsNodeName(pod) {
		short.Spec.SchedulerName = "" // No scheduler has seen this pod.
	}
	short.Labels = pod.Labels
	short.OwnerReferences = pod.OwnerReferences
	short.DeletionGracePeriodSeconds = pod.DeletionGracePeriodSeconds
	short.Spec.NodeSelector = pod.Spec.NodeSelector
	short.Spec.Affinity = pod.Spec.Affinity
	short.Spec.Tolerations = pod.Spec.Tolerations
	short.Spec.SchedulingGates = pod.Spec.SchedulingGates
	short.Status.ContainerStatuses = containerStatuses(pod)
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		short.Spec.Containers = append(short.Spec.Containers, corev1.Container{VolumeMounts: c.VolumeMounts, VolumeDevices: c.VolumeDevices})
	}
	return short
}

// setsNodeName reports whether the pod was created with spec.nodeName. If a scheduler binds a pod,
// that field gets no manager.
func setsNodeName(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.ManagedFields, func(entry metav1.ManagedFieldsEntry) bool {
		return entry.FieldsV1 != nil && bytes.Contains(entry.FieldsV1.GetRawBytes(), []byte(`"f:nodeName"`))
	})
}

// IsTroubled reports whether the pod is not done, but is not working either. Its phase doesn't
// tell, because that stays Running through a crash loop or a reboot of its node.
func IsTroubled(pod *corev1.Pod) bool {
	isReady := cmp.Or(podCondition(pod, corev1.PodReady).Status, corev1.ConditionTrue) == corev1.ConditionTrue
	works := isReady && pod.Status.Phase == corev1.PodRunning && pod.DeletionTimestamp == nil
	return !works && !isDone(pod)
}

// isDone reports whether nobody waits for the pod. A deleted pod is never done, because the kubelet
// marks it Succeeded or Failed before it unmounts the volumes.
func isDone(pod *corev1.Pod) bool {
	return workload.HasEnded(pod) && pod.DeletionTimestamp == nil
}

func awaitsStart(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodPending && pod.DeletionTimestamp == nil
}

// claimNames returns the names of the pod's PVCs, each once.
func claimNames(pod *corev1.Pod) (names []string) {
	for i := range pod.Spec.Volumes {
		if name := ClaimName(pod, &pod.Spec.Volumes[i]); name != "" && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

func filter[T any](all []T, keep func(T) bool) (kept []T) {
	for _, one := range all {
		if keep(one) {
			kept = append(kept, one)
		}
	}
	return kept
}
