package waits

import (
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"
)

// This file works out which pods and PVCs a workload should create, but has not created.

const kindDeployment = "Deployment"

// Workloads has the workloads that use PVCs and lack pods, keyed by namespace.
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

	// replicaFailure is the message of a Deployment's ReplicaFailure condition, or is empty. The
	// other kinds report a failure to create a pod only in events.
	replicaFailure string
	// claimTemplates are the volumeClaimTemplates of a StatefulSet.
	claimTemplates []corev1.PersistentVolumeClaim
	// firstOrdinal is the ordinal of the first pod of a StatefulSet.
	firstOrdinal int
}

// Add keeps a Deployment, StatefulSet, DaemonSet or Job if it uses PVCs and lacks pods.
func (all Workloads) Add(object metav1.Object) {
	summary, volumes := summarizeWorkload(object)
	for _, v := range volumes {
		if v.PersistentVolumeClaim != nil {
			summary.sharedClaims = append(summary.sharedClaims, v.PersistentVolumeClaim.ClaimName)
		}
	}

	lacksPods := summary.existingPods < summary.wantedPods || summary.replicaFailure != ""
	usesClaims := len(summary.sharedClaims) > 0 || len(summary.claimTemplates) > 0
	if lacksPods && usesClaims && object.GetDeletionTimestamp() == nil {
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
		volumes = filter(typed.Spec.Template.Spec.Volumes, func(v corev1.Volume) bool {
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
		if !isSuspendedOrOver(typed) {
			summary.wantedPods = 1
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

// isSuspendedOrOver reports whether the Job has a true condition. Every type of condition that a Job
// can have means that it is suspended or over.
func isSuspendedOrOver(job *batchv1.Job) bool {
	return slices.ContainsFunc(job.Status.Conditions, func(condition batchv1.JobCondition) bool {
		return condition.Status == corev1.ConditionTrue
	})
}

// String returns the kind and name, for use in a cause.
func (w *workloadSummary) String() string {
	return w.kind + " " + w.key.Name
}

func (w *workloadSummary) hasClaimTemplate(name string) bool {
	return slices.ContainsFunc(w.claimTemplates, func(template corev1.PersistentVolumeClaim) bool {
		return template.Name == name
	})
}

// templateOf returns the template from which a StatefulSet creates the named PVC, and the name of
// the pod that gets the PVC. The template is nil if the PVC belongs to none of the wanted pods.
func (w *workloadSummary) templateOf(claimName string) (_ *corev1.PersistentVolumeClaim, podName string) {
	for i := range w.claimTemplates {
		// Such a PVC is named <template>-<StatefulSet>-<ordinal>.
		suffix, found := strings.CutPrefix(claimName, w.claimTemplates[i].Name+"-"+w.key.Name+"-")
		if !found {
			continue
		}
		if ordinal, err := strconv.Atoi(suffix); err == nil && w.wantsOrdinal(ordinal) {
			return &w.claimTemplates[i], w.key.Name + "-" + suffix
		}
	}
	return nil, ""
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
			name := template.Name + "-" + w.key.Name + "-" + strconv.Itoa(w.firstOrdinal+i)
			keys = append(keys, types.NamespacedName{Namespace: w.key.Namespace, Name: name})
		}
	}
	return keys
}

// workloadsUsing returns the workloads that lack pods and use the PVC.
func (c *Cluster) workloadsUsing(claim types.NamespacedName) []*workloadSummary {
	return filter(c.Workloads.bestEffort()[claim.Namespace], func(summary *workloadSummary) bool {
		template, _ := summary.templateOf(claim.Name)
		return template != nil || slices.Contains(summary.sharedClaims, claim.Name)
	})
}
