package deleted

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
)

// workloads are the pods and StatefulSets of one namespace.
type workloads struct {
	pods             []*corev1.Pod
	sets             []*appsv1.StatefulSet
	podsErr, setsErr error
}

func (w workloads) checkPods() error {
	if w.podsErr != nil {
		return fmt.Errorf("%w (%s)", errPodsUnknown, waits.Unreadable("list pods", w.podsErr))
	}
	return nil
}

// users returns the pods that use the claim with that name.
func (w workloads) users(claim string) []*corev1.Pod {
	return usersAmong(w.pods, claim)
}

func usersAmong(pods []*corev1.Pod, claim string) []*corev1.Pod {
	return filter(pods, func(pod *corev1.Pod) bool {
		return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return waits.ClaimName(pod, &v) == claim })
	})
}

// holders returns the pods that keep the claim from going until somebody deletes them. That includes finished pods.
func (w workloads) holders(claim string) []*corev1.Pod {
	return filter(w.users(claim), func(pod *corev1.Pod) bool { return isScheduled(pod) && !isStopping(pod) })
}

// expectedPods returns the pods, and a stand-in for each replica that a StatefulSet has yet to create. Without those,
// a replica that has just been deleted would not count as down.
func (w workloads) expectedPods() []*corev1.Pod {
	all, existing := slices.Clone(w.pods), sets.New(podNames(w.pods)...)
	for _, set := range w.sets {
		first := ptr.Deref(set.Spec.Ordinals, appsv1.StatefulSetOrdinals{}).Start
		for i := range ptr.Deref(set.Spec.Replicas, 1) {
			if name := fmt.Sprintf("%s-%d", set.Name, first+i); !existing.Has(name) && set.DeletionTimestamp == nil {
				all = append(all, standIn(set, name))
			}
		}
	}
	return all
}

func standIn(set *appsv1.StatefulSet, name string) *corev1.Pod {
	pod := &corev1.Pod{Spec: corev1.PodSpec{Volumes: slices.Clone(set.Spec.Template.Spec.Volumes)}}
	pod.Name, pod.OwnerReferences = name, []metav1.OwnerReference{*metav1.NewControllerRef(set, statefulSetKind.WithVersion("v1"))}
	for _, template := range set.Spec.VolumeClaimTemplates {
		source := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: template.Name + "-" + name}
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: template.Name, VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: source}})
	}
	return pod
}

// ordinal matches the end of the name of a StatefulSet's pod or claim.
var ordinal = regexp.MustCompile(`-\d+$`)

// template returns the StatefulSet that creates claims with such a name, and the claim that it would create. Both are nil
// if there is none.
func (w workloads) template(name string) (*appsv1.StatefulSet, *corev1.PersistentVolumeClaim) {
	number := ordinal.FindString(name)
	for _, set := range w.sets {
		for _, template := range set.Spec.VolumeClaimTemplates {
			if number == "" || name != template.Name+"-"+set.Name+number || set.DeletionTimestamp != nil {
				continue
			}
			claim := &corev1.PersistentVolumeClaim{Spec: *template.Spec.DeepCopy()}
			claim.Namespace, claim.Name, claim.Annotations = set.Namespace, name, maps.Clone(template.Annotations)
			claim.Labels = labels.Merge(template.Labels, ptr.Deref(set.Spec.Selector, metav1.LabelSelector{}).MatchLabels)
			return set, claim
		}
	}
	return nil, nil
}

// ofSameReplica returns the names of all claims that a StatefulSet creates for the replica that has this one.
func (w workloads) ofSameReplica(claim string) []string {
	set, _ := w.template(claim)
	if set == nil {
		return nil
	}
	return claimsOf([]*corev1.Pod{standIn(set, set.Name+ordinal.FindString(claim))})
}

// isFromTemplate reports whether one of the pods has the claim from its StatefulSet's template.
func (w workloads) isFromTemplate(claim string, pods []*corev1.Pod) bool {
	set, _ := w.template(claim)
	return set != nil && slices.ContainsFunc(usersAmong(pods, claim), func(pod *corev1.Pod) bool { return metav1.IsControlledBy(pod, set) })
}

var (
	podKind         = schema.GroupKind{Kind: "Pod"}
	statefulSetKind = schema.GroupKind{Group: appsv1.GroupName, Kind: "StatefulSet"}
	// replacingKinds are the controllers that are certain to replace a deleted pod.
	replacingKinds = []schema.GroupKind{
		statefulSetKind, {Group: appsv1.GroupName, Kind: "ReplicaSet"}, {Group: appsv1.GroupName, Kind: "DaemonSet"}, {Kind: "ReplicationController"},
	}
)

func kindOf(owner metav1.OwnerReference) schema.GroupKind {
	return schema.FromAPIVersionAndKind(owner.APIVersion, owner.Kind).GroupKind()
}

// controllerOf returns the zero value for a pod without a controller.
func controllerOf(pod *corev1.Pod) metav1.OwnerReference {
	return ptr.Deref(metav1.GetControllerOfNoCopy(pod), metav1.OwnerReference{})
}

func isReplaced(pod *corev1.Pod) bool {
	return slices.Contains(replacingKinds, kindOf(controllerOf(pod)))
}

func isReplica(pod *corev1.Pod) bool { return kindOf(controllerOf(pod)) == statefulSetKind }

// isDoomed reports whether a StatefulSet with whenScaled: Delete has handed the claim to a replica that it is removing.
// The number in the pod's name tells it from the healthy workspace of a build agent.
func isDoomed(claim *corev1.PersistentVolumeClaim) bool {
	return slices.ContainsFunc(claim.OwnerReferences, func(owner metav1.OwnerReference) bool { return isOwnReplica(owner, claim) })
}

func isOwnReplica(owner metav1.OwnerReference, claim *corev1.PersistentVolumeClaim) bool {
	return kindOf(owner) == podKind && ordinal.MatchString(owner.Name) && strings.HasSuffix(claim.Name, "-"+owner.Name)
}

// isEphemeral reports whether the claim belongs to a generic ephemeral volume. Only a pod's spec
// shows that for certain. Without a pod it is a guess, which must not decide what gets deleted.
func (s *snapshot) isEphemeral(name types.NamespacedName) bool {
	app, claim := s.apps[name.Namespace], s.claims[name]
	if users := app.users(name.Name); len(users) > 0 || app.podsErr != nil {
		return slices.ContainsFunc(users, func(pod *corev1.Pod) bool { return waits.IsEphemeralOf(pod, name.Name) })
	}
	if claim == nil { // It has gone together with its pod, and nothing asks for it.
		return true
	}
	owner := metav1.GetControllerOfNoCopy(claim)
	return owner != nil && kindOf(*owner) == podKind && strings.HasPrefix(claim.Name, owner.Name+"-")
}

// awaitedReplicas returns those of the pods that must be Ready before the StatefulSet of the replica recreates it.
func (w workloads) awaitedReplicas(replica *corev1.Pod, pods []*corev1.Pod) []*corev1.Pod {
	isOrdered := slices.ContainsFunc(w.sets, func(set *appsv1.StatefulSet) bool {
		return metav1.IsControlledBy(replica, set) && set.Spec.PodManagementPolicy != appsv1.ParallelPodManagement
	})
	return filter(pods, func(pod *corev1.Pod) bool {
		return isOrdered && controllerOf(pod).UID == controllerOf(replica).UID && ordinalOf(pod) < ordinalOf(replica)
	})
}

func ordinalOf(replica *corev1.Pod) int {
	number, _ := strconv.Atoi(strings.TrimPrefix(ordinal.FindString(replica.Name), "-")) // The name of a replica ends with one.
	return number
}

func isScheduled(pod *corev1.Pod) bool { return pod.Spec.NodeName != "" }

func isStopping(pod *corev1.Pod) bool { return pod.DeletionTimestamp != nil }

// isReady is false for a pod that is stopping, whatever its condition still says.
func isReady(pod *corev1.Pod) bool {
	return !isStopping(pod) && slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

// bypassesScheduler reports whether the pod was created with a nodeName. The scheduler's binding leaves no managed field.
func bypassesScheduler(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.ManagedFields, func(entry metav1.ManagedFieldsEntry) bool {
		var fields struct {
			Spec struct {
				NodeName *struct{} `json:"f:nodeName"`
			} `json:"f:spec"`
		}
		// The API server has validated the entry.
		text, _ := json.Marshal(entry.FieldsV1)
		_ = json.Unmarshal(text, &fields)
		return entry.Subresource == "" && fields.Spec.NodeName != nil
	})
}

// podNames returns each name once, in sorted order.
func podNames(pods []*corev1.Pod) []string {
	names := sets.New[string]()
	for _, pod := range pods {
		names.Insert(pod.Name)
	}
	return sets.List(names)
}

// filter returns the items that match, in a new slice.
func filter[T any](items []T, matches func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(items), func(item T) bool { return !matches(item) })
}
