package workload

import (
	"context"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// Kind is a kind of objects that have a pod spec.
type Kind string

// The kinds that Get reads.
const (
	Deployment  Kind = "Deployment"
	StatefulSet Kind = "StatefulSet"
	DaemonSet   Kind = "DaemonSet"
	Pod         Kind = "Pod"
)

// kinds are the names that kubectl accepts.
var kinds = map[string]Kind{
	"deploy": Deployment, "deployment": Deployment, "deployments": Deployment,
	"sts": StatefulSet, "statefulset": StatefulSet, "statefulsets": StatefulSet,
	"ds": DaemonSet, "daemonset": DaemonSet, "daemonsets": DaemonSet,
	"po": Pod, "pod": Pod, "pods": Pod,
}

// Ref names a workload in a namespace.
type Ref struct {
	Kind Kind
	Name string
}

// ParseRef reads KIND/NAME as kubectl does.
func ParseRef(text string) (Ref, error) {
	prefix, name, _ := strings.Cut(text, "/")
	kind, known := kinds[strings.TrimSuffix(strings.ToLower(prefix), ".apps")]
	if !known || name == "" || strings.Contains(name, "/") {
		return Ref{}, fmt.Errorf("%q is not a workload: use deploy/NAME, sts/NAME, ds/NAME or pod/NAME", text)
	}
	return Ref{Kind: kind, Name: name}, nil
}

// Workload is a Deployment, StatefulSet, DaemonSet or Pod.
type Workload struct {
	Ref
	// Pod is the pod itself, or one that is made from the template and has no name.
	Pod *corev1.Pod
	// Selector selects its pods; nil for a Pod.
	Selector *metav1.LabelSelector
	// Replicas is nil for a DaemonSet and a Pod.
	Replicas *int32

	meta     metav1.ObjectMeta
	progress progress
}

// OwnerLevels returns the number of controllers above a pod. It is not known if the workload has a controller itself.
func (w *Workload) OwnerLevels() (levels int, known bool) {
	levels = map[Kind]int{Pod: 0, StatefulSet: 1, DaemonSet: 1, Deployment: 2}[w.Kind]
	return levels, metav1.GetControllerOfNoCopy(&w.meta) == nil
}

func (w *Workload) String() string { return fmt.Sprintf("%s %s/%s", w.Kind, w.Pod.Namespace, w.Name) }

// Get reads a workload.
func Get(ctx context.Context, client kubernetes.Interface, namespace string, ref Ref) (_ *Workload, err error) {
	var object metav1.Object
	switch apps, get := client.AppsV1(), (metav1.GetOptions{}); ref.Kind {
	case Pod:
		object, err = client.CoreV1().Pods(namespace).Get(ctx, ref.Name, get)
	case Deployment:
		object, err = apps.Deployments(namespace).Get(ctx, ref.Name, get)
	case StatefulSet:
		object, err = apps.StatefulSets(namespace).Get(ctx, ref.Name, get)
	case DaemonSet:
		object, err = apps.DaemonSets(namespace).Get(ctx, ref.Name, get)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s %s in namespace %s: %w", ref.Kind, ref.Name, namespace, err)
	}
	return Of(object), nil
}

// Pods returns the pods that the workload has now.
func (w *Workload) Pods(ctx context.Context, client kubernetes.Interface) (pods []*corev1.Pod, _ error) {
	if w.Kind == Pod {
		return []*corev1.Pod{w.Pod}, nil
	}
	selected := metav1.ListOptions{LabelSelector: metav1.FormatLabelSelector(w.Selector)}
	list, err := client.CoreV1().Pods(w.Pod.Namespace).List(ctx, selected)
	if err != nil {
		return nil, fmt.Errorf("list the pods of %s: %w", w, err)
	}
	for i := range list.Items {
		if pod := &list.Items[i]; w.Has(pod) {
			pods = append(pods, pod)
		}
	}
	return pods, nil
}
