package waits

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// This file works out which pods and PVCs a workload should create, but has not created.

const kindDeployment = "Deployment"

// Workloads has the workloads that use PVCs and lack pods, and those that are on hold, keyed by
// namespace.
type Workloads map[string][]*workloadSummary

// workloadSummary is a Deployment, StatefulSet, DaemonSet or Job, reduced to the fields that show
// which pods and PVCs it should create.
type workloadSummary struct {
	kind string
	key  types.NamespacedName
	uid  types.UID

	// wantedPods is how many pods should exist. It is 1 for any Job that should be running.
	wantedPods int32
	// existingPods is how many pods exist according to the workload's status.
	existingPods int32
	// sharedClaims has the names of the PVCs that all its pods use. Only Workloads.Add sets it.
	sharedClaims []string
	// isOnHold means that the workload would create pods from its current template, but is paused or
	// suspended.
	isOnHold bool

	// replicaFailure is the message of a Deployment's ReplicaFailure condition, or is empty. The
	// other kinds report a failure to create a pod only in events.
	replicaFailure string
	// claimTemplates are the volumeClaimTemplates of a StatefulSet.
	claimTemplates []corev1.PersistentVolumeClaim
	// firstOrdinal is the ordinal of the first pod of a StatefulSet.
	firstOrdinal int
}

// Add keeps a Deployment, StatefulSet, DaemonSet or Job if it uses PVCs and lacks pods, or if it is
// on hold.
func (all Workloads) Add(object metav1.Object) {
	summary, volumes := summarizeWorkload(object)
	for _, v := range volumes {
		if v.PersistentVolumeClaim != nil {
			summary.sharedClaims = append(summary.sharedClaims, v.PersistentVolumeClaim.ClaimName)
		}
	}

	usesClaims := len(summary.sharedClaims) > 0 || len(summary.claimTemplates) > 0
	// The pods of a paused Deployment may use PVCs that its template doesn't have.
	isRelevant := summary.isOnHold || (usesClaims && summary.lacksPods())
	if isRelevant && object.GetDeletionTimestamp() == nil {
		all[summary.key.Namespace] = append(all[summary.key.Namespace], summary)
	}
}

// summarizeWorkload returns the summary of a workload, and the volumes of its pod template. For an
// object of any other kind, such as a pod, the summary has only the key and the UID.
func summarizeWorkload(object metav1.Object) (*workloadSummary, []corev1.Volume) {
	summary := &workloadSummary{key: KeyOf(object), uid: object.GetUID()}
	var volumes []corev1.Volume

	switch typed := object.(type) {
	case *appsv1.Deployment:
		summary.kind = kindDeployment
		summary.wantedPods = ptr.Deref(typed.Spec.Replicas, 1)
		summary.existingPods = typed.Status.Replicas
		if typed.Status.UpdatedReplicas < summary.wantedPods {
			summary.replicaFailure = replicaFailureOf(typed)
			// A paused Deployment still scales, so the pause is no cause if all its pods are up to date.
			isUpToDate := summary.existingPods > 0 && typed.Status.UpdatedReplicas == summary.existingPods
			summary.isOnHold = typed.Spec.Paused && !isUpToDate
		}
		volumes = typed.Spec.Template.Spec.Volumes
	case *appsv1.StatefulSet:
		summary.kind = "StatefulSet"
		summary.wantedPods = ptr.Deref(typed.Spec.Replicas, 1)
		summary.existingPods = typed.Status.Replicas
		summary.claimTemplates = typed.Spec.VolumeClaimTemplates
		if typed.Spec.Ordinals != nil {
			summary.firstOrdinal = int(typed.Spec.Ordinals.Start)
		}
		// A volumeClaimTemplate replaces the pod template's volume of the same name.
		volumes = lists.Filter(typed.Spec.Template.Spec.Volumes, func(v corev1.Volume) bool {
			return !summary.hasClaimTemplate(v.Name)
		})
	case *appsv1.DaemonSet:
		summary.kind = "DaemonSet"
		summary.wantedPods = typed.Status.DesiredNumberScheduled
		summary.existingPods = typed.Status.CurrentNumberScheduled
		volumes = typed.Spec.Template.Spec.Volumes
	case *batchv1.Job:
		summary.kind = "Job"
		summary.existingPods = typed.Status.Active
		if !isOver(typed) {
			summary.isOnHold = ptr.Deref(typed.Spec.Suspend, false)
			if !summary.isOnHold {
				summary.wantedPods = 1
			}
		}
		volumes = typed.Spec.Template.Spec.Volumes
	}
	return summary, volumes
}

// replicaFailureOf returns the message of the Deployment's ReplicaFailure condition, or "".
func replicaFailureOf(deployment *appsv1.Deployment) string {
	var message string
	for _, condition := range deployment.Status.Conditions {
		if condition.Type == appsv1.DeploymentReplicaFailure && condition.Status == corev1.ConditionTrue {
			message = condition.Message
		}
	}
	return message
}

// isOver reports whether the Job creates no further pods. Every type of condition that a Job can have
// means that, except Suspended.
func isOver(job *batchv1.Job) bool {
	return slices.ContainsFunc(job.Status.Conditions, func(condition batchv1.JobCondition) bool {
		return condition.Status == corev1.ConditionTrue && condition.Type != batchv1.JobSuspended
	})
}

// String returns the kind and name, for use in a cause.
func (w *workloadSummary) String() string {
	return w.kind + " " + w.key.Name
}

func (w *workloadSummary) lacksPods() bool {
	return w.existingPods < w.wantedPods || w.replicaFailure != ""
}

func (w *workloadSummary) hasClaimTemplate(name string) bool {
	return slices.ContainsFunc(w.claimTemplates, func(template corev1.PersistentVolumeClaim) bool {
		return template.Name == name
	})
}

// templateOf returns the template from which a StatefulSet creates the named PVC, and the replica
// that gets the PVC. The template is nil if the PVC belongs to none of the wanted pods.
func (w *workloadSummary) templateOf(claimName string) (*corev1.PersistentVolumeClaim, Replica) {
	template, replica := ClaimTemplateOf(claimName, w.key.Name, w.claimTemplates)
	if template == nil || !w.wantsOrdinal(replica.Ordinal) {
		return nil, Replica{}
	}
	return template, replica
}

// wantsOrdinal reports whether a StatefulSet should have a pod with this ordinal.
func (w *workloadSummary) wantsOrdinal(ordinal int) bool {
	return ordinal >= w.firstOrdinal && ordinal-w.firstOrdinal < int(w.wantedPods)
}

// claimsThroughNextPod returns the names of a StatefulSet's PVCs for one more pod than exists, so
// that they include those of its first missing pod. It returns nil for other workloads.
func (w *workloadSummary) claimsThroughNextPod() []types.NamespacedName {
	var keys []types.NamespacedName
	for _, template := range w.claimTemplates {
		for i := range int(w.existingPods) + 1 {
			name := Replica{StatefulSet: w.key.Name, Ordinal: w.firstOrdinal + i}.ClaimName(template.Name)
			keys = append(keys, types.NamespacedName{Namespace: w.key.Namespace, Name: name})
		}
	}
	return keys
}

// workloadsUsing returns the workloads that lack pods and use the PVC.
func (c *Cluster) workloadsUsing(claim types.NamespacedName) []*workloadSummary {
	return lists.Filter(c.Workloads.bestEffort()[claim.Namespace], func(summary *workloadSummary) bool {
		template, _ := summary.templateOf(claim.Name)
		usesClaim := template != nil || slices.Contains(summary.sharedClaims, claim.Name)
		return usesClaim && summary.lacksPods()
	})
}

// noteOnHold returns a sentence about the first paused Deployment or suspended Job that concerns the
// PVC, or "". It suggests no command, because a rollout is paused on purpose, and a queue suspends a
// Job until it is that Job's turn.
func (c *Cluster) noteOnHold(claim types.NamespacedName) string {
	pods, err := c.TroubledPods.get(claim.Namespace)
	if err != nil || claim.Name == "" {
		// A caller who can't list pods is unlikely to see workloads, and without a PVC the hold has
		// nothing to do with storage.
		return ""
	}

	isConcerned := func(summary *workloadSummary) bool {
		if c.appObject != nil {
			// Many Jobs can share a PVC, so only the application that the user has asked about counts.
			return summary.uid == c.appObject.GetUID() || slices.ContainsFunc(c.appPods, summary.owns)
		}
		return slices.Contains(summary.sharedClaims, claim.Name) || slices.ContainsFunc(pods[claim], summary.owns)
	}
	for _, summary := range c.Workloads.bestEffort()[claim.Namespace] {
		if !summary.isOnHold || !isConcerned(summary) {
			continue
		}
		if summary.kind == kindDeployment {
			return summary.String() + " is paused, so its current template is not rolled out."
		}
		return summary.String() + " is suspended, perhaps by a queue, and creates no pod until it is resumed."
	}
	return ""
}

// owns reports whether a pod of the workload's namespace belongs to it. It is false for any Job.
func (w *workloadSummary) owns(pod *corev1.Pod) bool {
	return workload.OfPod(pod).Ref == workload.Ref{Kind: workload.Kind(w.kind), Name: w.key.Name}
}
