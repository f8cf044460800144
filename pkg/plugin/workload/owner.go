package workload

import (
	"context"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
)

// This file relates pods to the workloads that own them.

// OfPod returns the workload of a pod as far as the pod itself shows it, so without a selector and
// replicas. A pod that belongs to no Deployment, StatefulSet or DaemonSet is its own workload.
func OfPod(pod *corev1.Pod) *Workload {
	w := Of(pod)
	owner := metav1.GetControllerOfNoCopy(pod)
	// The API server accepts any text as the name of an owner, also one that no workload can have.
	if owner == nil || !hint.IsName(owner.Name) {
		return w
	}

	// A Deployment names each of its ReplicaSets after itself and the hash of the pod template.
	deploymentName, endsWithHash := strings.CutSuffix(owner.Name, "-"+pod.Labels["pod-template-hash"])
	ownerKind := Kind(owner.Kind)
	switch {
	case owner.Kind == "ReplicaSet" && endsWithHash:
		w.Ref = Ref{Kind: Deployment, Name: deploymentName}
	case ownerKind == StatefulSet || ownerKind == DaemonSet:
		w.Ref = Ref{Kind: ownerKind, Name: owner.Name}
	}
	return w
}

// Has reports whether the pod belongs to the workload.
func (w *Workload) Has(pod *corev1.Pod) bool {
	if pod.Namespace != w.Pod.Namespace {
		return false
	}
	if w.Kind == Pod {
		return pod.Name == w.Name
	}

	// The pod's owner takes precedence over its labels, because the selectors of the workloads of one
	// Helm chart may overlap.
	owner := OfPod(pod).Ref
	hasKnownOwner := owner.Kind != Pod
	if hasKnownOwner || w.Selector == nil {
		return owner == w.Ref
	}

	selector, err := metav1.LabelSelectorAsSelector(w.Selector)
	return err == nil && selector.Matches(labels.Set(pod.Labels))
}

// Pods lists the pods that belong to the workload.
func (w *Workload) Pods(ctx context.Context, client kubernetes.Interface) ([]*corev1.Pod, error) {
	if w.Kind == Pod {
		return []*corev1.Pod{w.Pod}, nil
	}

	listOptions := metav1.ListOptions{LabelSelector: metav1.FormatLabelSelector(w.Selector)}
	list, err := client.CoreV1().Pods(w.Pod.Namespace).List(ctx, listOptions)
	if err != nil {
		return nil, fmt.Errorf("list the pods of %s: %w", w, err)
	}

	var pods []*corev1.Pod
	for i := range list.Items {
		if pod := &list.Items[i]; w.Has(pod) {
			pods = append(pods, pod)
		}
	}
	return pods, nil
}

// ownerLevelsByKind is the number of controllers above a pod of each kind of workload.
var ownerLevelsByKind = map[Kind]int{
	Pod:         0,
	StatefulSet: 1,
	DaemonSet:   1,
	Deployment:  2, // A ReplicaSet is in between.
}

// OwnerLevels returns the number of controllers above a pod of the workload. known is false if the
// workload has a controller itself, because there are then more levels.
func (w *Workload) OwnerLevels() (levels int, known bool) {
	return ownerLevelsByKind[w.Kind], metav1.GetControllerOfNoCopy(&w.meta) == nil
}
