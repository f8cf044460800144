package explain

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/storage/ephemeral"

	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// observeScheduling adds why no node is selected for a claim that waits for its first pod.
func (x *Explainer) observeScheduling(ctx context.Context, e *ClaimExplanation) {
	const check, statement = "PodScheduled", "a pod that uses the claim can be scheduled"
	pods, err := x.podsOf(ctx, e.Claim)
	if err != nil {
		e.addObserved(check, statement, CheckUnknown, unreadable("list pods", err))
		return
	}
	var causes []string
	for _, pod := range pods {
		if pod.Status.Phase != corev1.PodSucceeded && pod.Status.Phase != corev1.PodFailed {
			causes = append(causes, whyNoNode(pod))
		}
	}
	e.Cause = cmp.Or(enumerate(causes, "; "), "no pod uses the claim, and its StorageClass waits for the first pod")
}

// whyNoNode returns why the scheduler has selected no node for the claims of a pod.
func whyNoNode(pod *corev1.Pod) string {
	if pod.Spec.NodeName != "" {
		return fmt.Sprintf("pod %s bypasses the scheduler with spec.nodeName, so that no node is ever selected for the claim: "+
			"use a nodeSelector for %s instead", pod.Name, corev1.LabelHostname)
	}
	for _, condition := range pod.Status.Conditions {
		if condition.Type == corev1.PodScheduled && condition.Status == corev1.ConditionFalse {
			return fmt.Sprintf("pod %s cannot be scheduled: %s", pod.Name, condition.Message)
		}
	}
	return fmt.Sprintf("pod %s waits for scheduler %q", pod.Name, pod.Spec.SchedulerName)
}

// observeFinalizers adds what the finalizers of a claim that is being deleted wait for.
func (x *Explainer) observeFinalizers(ctx context.Context, e *ClaimExplanation) {
	var causes []string
	for _, finalizer := range e.Claim.Finalizers {
		cause := "another controller has to release it"
		switch finalizer {
		case wellknown.FinalizerCloneSource:
			cause = x.heldByClones(e.Claim)
		case "kubernetes.io/pvc-protection":
			cause = x.heldByPods(ctx, e.Claim)
		}
		causes = append(causes, fmt.Sprintf("%s (finalizer %s)", cause, finalizer))
	}
	e.Cause = strings.Join(causes, "; ")
}

func (x *Explainer) heldByClones(claim *corev1.PersistentVolumeClaim) string {
	var clones []string
	for _, clone := range x.ClaimsBySource(source.ClaimKey(claim.Namespace, claim.Name)) {
		if source.Pending(clone) {
			clones = append(clones, clone.Namespace+"/"+clone.Name)
		}
	}
	if len(clones) == 0 {
		return "no clone is pending, so that a running sidecar releases it within --retry-interval-max of the deletion"
	}
	return "it is the source of the pending claim " + enumerate(clones, ", ")
}

func (x *Explainer) heldByPods(ctx context.Context, claim *corev1.PersistentVolumeClaim) string {
	pods, err := x.podsOf(ctx, claim)
	if err != nil {
		return "which pod uses it is unknown: " + unreadable("list pods", err)
	}
	var holders []string
	for _, pod := range pods {
		if pod.Spec.NodeName != "" { // only scheduled pods hold a claim, also when they have completed
			holders = append(holders, pod.Name+" on node "+pod.Spec.NodeName)
		}
	}
	if len(holders) == 0 {
		return "no pod uses it, but kube-controller-manager has not released it"
	}
	return "it stays until the deletion of pod " + enumerate(holders, ", ")
}

// podsOf returns the pods that use a claim, by its name or as a generic ephemeral volume.
func (x *Explainer) podsOf(ctx context.Context, claim *corev1.PersistentVolumeClaim) ([]*corev1.Pod, error) {
	s := cmp.Or(x.Surroundings, &Surroundings{}) // an Explainer without them may live long, and keeps no pods
	if s.pods == nil || s.podsNamespace != claim.Namespace {
		list, err := x.Reader.Client.CoreV1().Pods(claim.Namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return nil, err
		}
		s.pods, s.podsNamespace = list, claim.Namespace
	}
	var users []*corev1.Pod
	for i := range s.pods.Items {
		if pod := &s.pods.Items[i]; uses(pod, claim) {
			users = append(users, pod)
		}
	}
	return users, nil
}

func uses(pod *corev1.Pod, claim *corev1.PersistentVolumeClaim) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		if v.Ephemeral != nil {
			return ephemeral.VolumeClaimName(pod, &v) == claim.Name && ephemeral.VolumeIsForPod(pod, claim) == nil
		}
		return v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == claim.Name
	})
}

// enumerate joins the first few items in sorted order, and counts the others.
func enumerate(items []string, separator string) string {
	const shown = 3
	items = slices.Sorted(slices.Values(items))
	if len(items) > shown {
		items = append(items[:shown], fmt.Sprintf("and %d more", len(items)-shown))
	}
	return strings.Join(items, separator)
}
