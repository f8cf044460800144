package waits

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/storage/ephemeral"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// FinalizerInUse is the finalizer with which Kubernetes keeps a deleted PVC while a pod uses it.
const FinalizerInUse = "kubernetes.io/pvc-protection"

// Users are what may use a claim. With an error, the field before it may lack some.
type Users struct {
	// Pods use the claim; see Uses.
	Pods    []*corev1.Pod
	PodsErr error
	// Clones have the claim as their data source.
	Clones []*corev1.PersistentVolumeClaim
	// Records may be those of other claims too.
	Records    []operations.Record
	RecordsErr error
}

// Uses reports whether a pod of the claim's namespace uses it, by its name or as a generic ephemeral volume.
func Uses(pod *corev1.Pod, claim *corev1.PersistentVolumeClaim) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		return ClaimName(pod, &v) == claim.Name && (v.Ephemeral == nil || ephemeral.VolumeIsForPod(pod, claim) == nil)
	})
}

// ClaimName returns the name of the claim behind a volume of the pod, "" for none.
func ClaimName(pod *corev1.Pod, v *corev1.Volume) string {
	switch {
	case v.Ephemeral != nil:
		return ephemeral.VolumeClaimName(pod, v)
	case v.PersistentVolumeClaim != nil:
		return v.PersistentVolumeClaim.ClaimName
	}
	return ""
}

const reasonNoPod = "NoPod"

// scheduling returns why no node is selected for a claim that waits for its first pod.
func scheduling(u Users) Wait {
	var all []Wait
	for _, pod := range u.Pods {
		if !workload.HasEnded(pod) {
			all = append(all, whyNoNode(pod).notBefore(pod.CreationTimestamp.Time))
		}
	}
	switch {
	case len(all) > 0:
		return join(all)
	case u.PodsErr != nil:
		return wait(Intended, ReasonUnknown, "its StorageClass waits for the first pod: "+Unreadable("list pods", u.PodsErr))
	}
	return wait(Intended, reasonNoPod, "no pod uses the PVC, and its StorageClass waits for the first pod")
}

// whyNoNode returns why the scheduler has selected no node for the claims of a pod.
func whyNoNode(pod *corev1.Pod) Wait {
	const reason = "PodNotScheduled"
	if pod.Spec.NodeName != "" {
		return wait(Blocked, reason, boundWithoutVolume(pod))
	}
	if condition := podCondition(pod, corev1.PodScheduled); condition.Status == corev1.ConditionFalse {
		level := Transient // An autoscaler may add a node, or another pod may end.
		if condition.Reason == corev1.PodReasonSchedulingGated {
			level = Intended
		}
		w := waitf(level, reason, "pod %s cannot be scheduled: %s", pod.Name, Quote(condition.Message))
		for _, gate := range pod.Spec.SchedulingGates {
			w.Cause += " (" + gate.Name + ")"
		}
		return w.notBefore(condition.LastTransitionTime.Time)
	}
	return waitf(Transient, reason, "pod %s is waiting for scheduler %q", pod.Name, Quote(pod.Spec.SchedulerName))
}

// boundWithoutVolume says why a pod has a node although none is selected for its PVC.
func boundWithoutVolume(pod *corev1.Pod) string {
	// kube-scheduler binds a pod only after its volumes.
	if scheduler := pod.Spec.SchedulerName; scheduler != "" && scheduler != corev1.DefaultSchedulerName {
		return fmt.Sprintf("scheduler %q has bound pod %s to node %s without selecting a node for the PVC: "+
			"enable volume binding in that scheduler or use the default one, and recreate the pod", Quote(scheduler), pod.Name, pod.Spec.NodeName)
	}
	return fmt.Sprintf("pod %s bypasses the scheduler with spec.nodeName, so no node is ever selected for the PVC: "+
		"use a nodeSelector for %s instead", pod.Name, corev1.LabelHostname)
}

// finalizers returns what the finalizers of a claim that is being deleted wait for.
func (c *Cluster) finalizers(claim *corev1.PersistentVolumeClaim, u Users) Wait {
	var all []Wait
	for _, finalizer := range claim.Finalizers {
		w := wait(Transient, "Finalizer", "another controller has to release it")
		switch finalizer {
		case wellknown.FinalizerCloneSource:
			w = heldByClones(claim, u)
		case FinalizerInUse:
			w = c.heldByPods(u)
		}
		w.Cause += " (finalizer " + finalizer + ")"
		all = append(all, w)
	}
	if len(all) == 0 {
		return wait(Transient, "Finalizer", "it has no finalizer, and is about to be removed")
	}
	return join(all)
}

func heldByClones(claim *corev1.PersistentVolumeClaim, u Users) Wait {
	const reason = "CloneSource"
	var clones, orphans []string
	for _, clone := range u.Clones {
		if source.Pending(clone) {
			clones = append(clones, clone.Namespace+"/"+clone.Name)
		}
	}
	for _, record := range u.Records {
		if op := record.Operation; op != nil && !record.Finished() && !record.Forgotten &&
			op.Source.Kind == wellknown.KindClaim && op.Source.Namespace == claim.Namespace && op.Source.Name == claim.Name {
			orphans = append(orphans, op.Claim.Namespace+"/"+op.Claim.Name+" in "+Where(record))
		}
	}
	const limit = "within --retry-interval-max of the deletion"
	switch {
	case len(clones) > 0:
		return wait(Transient, reason, "it is the source of the pending PVC "+Enumerate(clones, ", "))
	case len(orphans) > 0:
		return waitf(Transient, reason, "the driver may still be copying it for the orphaned clone %s: a running sidecar "+
			"releases it when that operation ends, at the latest %s", Enumerate(orphans, ", "), limit)
	case u.RecordsErr != nil:
		return waitf(Unknown, reason, "no clone is pending, but whether an orphaned one is being copied is unknown: "+
			"a running sidecar releases it %s", limit)
	}
	return wait(Transient, reason, "no clone is pending, so a running sidecar releases it "+limit)
}

func (c *Cluster) heldByPods(u Users) Wait {
	const reason = "InUse"
	level := Transient
	var holders []string
	for _, pod := range u.Pods {
		if pod.Spec.NodeName == "" { // only scheduled pods hold a claim, also when they have completed
			continue
		}
		holders = append(holders, c.describeHolder(pod))
		if pod.DeletionTimestamp == nil {
			level = Blocked
		}
	}
	switch {
	case len(holders) > 0:
		return wait(level, reason, "it is still used by pod "+Enumerate(holders, ", "))
	case u.PodsErr != nil:
		return wait(Unknown, reason, "its pods are unknown: "+Unreadable("list pods", u.PodsErr))
	}
	return wait(Transient, reason, "no pod uses it, but kube-controller-manager has not released it")
}
