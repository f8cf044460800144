package workload

import (
	"context"
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// Workload is what a Deployment, a StatefulSet, a DaemonSet and a bare Pod have in common.
type Workload struct {
	Ref
	// Pod is the pod itself, or a pod without a name that is made from the workload's template.
	Pod *corev1.Pod
	// Selector selects the workload's pods. It is nil for a Pod, and in the result of OfPod.
	Selector *metav1.LabelSelector
	// Replicas is the desired number of pods. It is nil for a DaemonSet and a Pod, and in the result
	// of OfPod.
	Replicas *int32

	// meta is the metadata of the object that was read.
	meta metav1.ObjectMeta
	// rollout is what the object's status says about its rollout. It is zero for a Pod.
	rollout rolloutStatus
}

// String returns the kind, the namespace and the name, as in "Deployment NAMESPACE/NAME".
func (w *Workload) String() string {
	return fmt.Sprintf("%s %s/%s", w.Kind, w.Pod.Namespace, w.Name)
}

// Get reads a workload from the API server.
func Get(ctx context.Context, client kubernetes.Interface, namespace string, ref Ref) (*Workload, error) {
	var object metav1.Object
	var err error
	apps := client.AppsV1()
	switch ref.Kind {
	case Pod:
		object, err = client.CoreV1().Pods(namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	case Deployment:
		object, err = apps.Deployments(namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	case StatefulSet:
		object, err = apps.StatefulSets(namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	case DaemonSet:
		object, err = apps.DaemonSets(namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	}
	if err != nil {
		return nil, fmt.Errorf("read %s %s in namespace %s: %w", ref.Kind, ref.Name, namespace, err)
	}
	return Of(object), nil
}

// Of returns the workload for an object that the caller has read. The object must be a Deployment,
// a StatefulSet, a DaemonSet or a Pod.
func Of(object metav1.Object) *Workload {
	switch o := object.(type) {
	case *appsv1.Deployment:
		w := fromTemplate(Deployment, o.ObjectMeta, o.Spec.Template, o.Spec.Selector)
		w.Replicas = o.Spec.Replicas
		w.rollout = deploymentRolloutStatus(o)
		return w
	case *appsv1.StatefulSet:
		w := fromTemplate(StatefulSet, o.ObjectMeta, o.Spec.Template, o.Spec.Selector)
		w.Replicas = o.Spec.Replicas
		w.rollout = statefulSetRolloutStatus(o)
		return w
	case *appsv1.DaemonSet:
		w := fromTemplate(DaemonSet, o.ObjectMeta, o.Spec.Template, o.Spec.Selector)
		w.rollout = daemonSetRolloutStatus(o)
		return w
	}

	pod := object.(*corev1.Pod)
	return &Workload{
		Kind: Pod,
		Name: pod.Name,
		Pod:  pod,
		meta: pod.ObjectMeta,
	}
}

// fromTemplate returns a workload whose Pod is made from a pod template.
func fromTemplate(
	kind Kind, meta metav1.ObjectMeta, template corev1.PodTemplateSpec, selector *metav1.LabelSelector,
) *Workload {
	pod := &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}
	pod.Namespace = meta.Namespace
	pod.Name = ""

	return &Workload{
		Kind:     kind,
		Name:     meta.Name,
		Pod:      pod,
		Selector: selector,
		meta:     meta,
	}
}
