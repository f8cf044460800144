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

// Workloads has, by namespace, the workloads that use PVCs and lack pods.
type Workloads map[string][]*creator

// creator is a workload, reduced to what tells which pods and PVCs it should create.
type creator struct {
	kind string
	key  types.NamespacedName
	uid  types.UID
	// wanted and existing count its pods.
	wanted, existing int32
	// shared has the names of the PVCs that all its pods use.
	shared []string
	// refusal is the message of a Deployment's ReplicaFailure condition. Other kinds have only events.
	refusal string
	// templates and firstOrdinal are those of a StatefulSet.
	templates    []corev1.PersistentVolumeClaim
	firstOrdinal int
}

// Add keeps a Deployment, StatefulSet, DaemonSet or Job if it uses PVCs and lacks pods.
func (all Workloads) Add(object metav1.Object) {
	w, volumes := creatorOf(object)
	for _, v := range volumes {
		if v.PersistentVolumeClaim != nil {
			w.shared = append(w.shared, v.PersistentVolumeClaim.ClaimName)
		}
	}

	lacksPods := w.existing < w.wanted || w.refusal != ""
	if lacksPods && len(w.shared)+len(w.templates) > 0 && object.GetDeletionTimestamp() == nil {
		all[w.key.Namespace] = append(all[w.key.Namespace], w)
	}
}

func creatorOf(object metav1.Object) (*creator, []corev1.Volume) {
	w := &creator{key: KeyOf(object), uid: object.GetUID()}
	switch o := object.(type) {
	case *appsv1.Deployment:
		w.kind = "Deployment"
		w.wanted = ptr.Deref(o.Spec.Replicas, 1)
		w.existing = o.Status.Replicas
		for _, c := range o.Status.Conditions {
			if c.Type == appsv1.DeploymentReplicaFailure && c.Status == corev1.ConditionTrue && o.Status.UpdatedReplicas < w.wanted {
				w.refusal = c.Message
			}
		}
		return w, o.Spec.Template.Spec.Volumes
	case *appsv1.StatefulSet:
		w.kind = "StatefulSet"
		w.wanted = ptr.Deref(o.Spec.Replicas, 1)
		w.existing = o.Status.Replicas
		w.templates = o.Spec.VolumeClaimTemplates
		w.firstOrdinal = int(ptr.Deref(o.Spec.Ordinals, appsv1.StatefulSetOrdinals{}).Start)
		// A template replaces the pod's volume of the same name.
		return w, filter(o.Spec.Template.Spec.Volumes, func(v corev1.Volume) bool {
			return !slices.ContainsFunc(w.templates, func(t corev1.PersistentVolumeClaim) bool { return t.Name == v.Name })
		})
	case *appsv1.DaemonSet:
		w.kind = "DaemonSet"
		w.wanted = o.Status.DesiredNumberScheduled
		w.existing = o.Status.CurrentNumberScheduled
		return w, o.Spec.Template.Spec.Volumes
	case *batchv1.Job:
		w.kind = "Job"
		w.existing = o.Status.Active
		// Every condition of a Job means that it is suspended or over.
		if !slices.ContainsFunc(o.Status.Conditions, func(c batchv1.JobCondition) bool { return c.Status == corev1.ConditionTrue }) {
			w.wanted = 1
		}
		return w, o.Spec.Template.Spec.Volumes
	}
	return w, nil
}

func (w *creator) String() string { return w.kind + " " + w.key.Name }

// templateOf returns the template from which a StatefulSet creates the named PVC, and the name of
// the pod that gets it. The template is nil if there is none.
func (w *creator) templateOf(claim string) (_ *corev1.PersistentVolumeClaim, pod string) {
	for i := range w.templates {
		suffix, found := strings.CutPrefix(claim, w.templates[i].Name+"-"+w.key.Name+"-")
		if !found {
			continue
		}
		if ordinal, err := strconv.Atoi(suffix); err == nil && w.wantsOrdinal(ordinal) {
			return &w.templates[i], w.key.Name + "-" + suffix
		}
	}
	return nil, ""
}

func (w *creator) wantsOrdinal(ordinal int) bool {
	return ordinal >= w.firstOrdinal && ordinal-w.firstOrdinal < int(w.wanted)
}

// nextClaims returns the PVCs of a StatefulSet at least up to those of its first missing pod.
func (w *creator) nextClaims() (keys []types.NamespacedName) {
	for _, template := range w.templates {
		for i := range int(w.existing) + 1 {
			name := template.Name + "-" + w.key.Name + "-" + strconv.Itoa(w.firstOrdinal+i)
			keys = append(keys, types.NamespacedName{Namespace: w.key.Namespace, Name: name})
		}
	}
	return keys
}

// workloadsOf returns the workloads that lack pods and use the PVC.
func (c *Cluster) workloadsOf(claim types.NamespacedName) []*creator {
	return filter(c.Workloads.seen()[claim.Namespace], func(w *creator) bool {
		template, _ := w.templateOf(claim.Name)
		return template != nil || slices.Contains(w.shared, claim.Name)
	})
}
