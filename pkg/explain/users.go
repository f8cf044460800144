package explain

import (
	"cmp"
	"context"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
)

// observeScheduling adds why no node is selected for a claim that waits for its first pod.
func (x *Explainer) observeScheduling(ctx context.Context, e *ClaimExplanation) {
	pods, err := x.podsOf(ctx, e.Claim)
	if err != nil {
		e.addObserved("PodScheduled", "a pod that uses the claim can be scheduled", CheckUnknown, waits.Unreadable("list pods", err))
		return
	}
	e.Cause = waits.Scheduling(waits.Users{Pods: pods}).Cause
}

// observeFinalizers adds what the finalizers of a claim that is being deleted wait for.
func (x *Explainer) observeFinalizers(ctx context.Context, e *ClaimExplanation) {
	var u waits.Users
	u.Pods, u.PodsErr = x.podsOf(ctx, e.Claim)
	u.Records, u.RecordsErr = x.records(ctx)
	if x.ClaimsBySource != nil {
		u.Clones = x.ClaimsBySource(source.ClaimKey(e.Claim.Namespace, e.Claim.Name))
	}
	e.Cause = waits.Finalizers(e.Claim, u).Cause
}

// podsOf returns the pods that use a claim. An Explainer without Surroundings may live long, and keeps no pods.
func (x *Explainer) podsOf(ctx context.Context, claim *corev1.PersistentVolumeClaim) ([]*corev1.Pod, error) {
	return cmp.Or(x.Surroundings, &Surroundings{}).pods.of(ctx, x.Reader.Client, claim)
}

// podCache has the pods of the namespace that was read last.
type podCache struct {
	namespace string
	list      *corev1.PodList
}

// of returns the pods that use a claim.
func (c *podCache) of(ctx context.Context, client kubernetes.Interface, claim *corev1.PersistentVolumeClaim) ([]*corev1.Pod, error) {
	if c.list == nil || c.namespace != claim.Namespace {
		list, err := client.CoreV1().Pods(claim.Namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return nil, err
		}
		c.list, c.namespace = list, claim.Namespace
	}
	var users []*corev1.Pod
	for i := range c.list.Items {
		if pod := &c.list.Items[i]; waits.Uses(pod, claim) {
			users = append(users, pod)
		}
	}
	return users, nil
}
