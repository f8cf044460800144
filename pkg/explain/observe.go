package explain

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// observeClaim adds what the controllers do not check: the last failure, whether the secret exists, and why no node is selected.
// The result is CheckUnknown for what cannot be read.
func (x *Explainer) observeClaim(ctx context.Context, e *ClaimExplanation) {
	x.observeFailure(ctx, &e.Explanation, e.Claim)
	switch {
	case e.Claim.DeletionTimestamp != nil:
		x.observeFinalizers(e)
	case e.failed("NodeSelected"), e.failed("ProvisionerMatches"):
		x.observePods(ctx, e)
	case e.Plan != nil:
		x.observeTopology(e)
		x.observeSecret(ctx, e)
	}
}

// observeTopology checks whether a node with the driver is in the requested topology. A driver may create a volume where no such node
// is, and then no pod can use it.
func (x *Explainer) observeTopology(e *ClaimExplanation) {
	terms := e.Plan.Request.GetAccessibilityRequirements().GetRequisite()
	segments, known := x.Segments()
	if len(terms) == 0 || !known {
		return
	}
	const check, statement = "TopologyHasNodes", "a node with the driver is in the requested topology"
	for _, term := range terms {
		selector := labels.SelectorFromSet(term.GetSegments())
		if slices.ContainsFunc(segments, func(segment map[string]string) bool { return selector.Matches(labels.Set(segment)) }) {
			e.addObserved(check, statement, CheckPassed, "")
			return
		}
	}
	e.addObserved(check, statement, CheckFailed, fmt.Sprintf("no node that registered the driver is in %v", terms[0].GetSegments()))
}

// observeFailure adds the newest Warning event of an object.
func (x *Explainer) observeFailure(ctx context.Context, e *Explanation, object metav1.Object) {
	failure, err := LastFailure(ctx, x.Reader.Client, object.GetNamespace(), object.GetUID())
	if err != nil {
		e.addObserved("NoFailure", "the last attempt has not failed", CheckUnknown, unreadable("list events", err))
		return
	}
	if e.LastFailure = failure; failure != nil {
		e.notef("The last failure is from %s. Failures are retried with exponential backoff: the next attempt comes at most %s after the last.", failure.Last.UTC().Format(time.RFC3339), x.RetryMax)
	}
}

// LastFailure returns the newest Warning event of the object with that UID, nil if there is none. The API server keeps events for a limited
// time.
func LastFailure(ctx context.Context, client kubernetes.Interface, namespace string, uid types.UID) (*Failure, error) {
	// The events of objects without a namespace are in the default one.
	list, err := client.CoreV1().Events(cmp.Or(namespace, metav1.NamespaceDefault)).List(ctx, metav1.ListOptions{
		FieldSelector: fields.Set{"involvedObject.uid": string(uid), "type": corev1.EventTypeWarning}.String(),
	})
	if err != nil {
		return nil, err
	}
	var newest *Failure
	for i := range list.Items {
		event := &list.Items[i]
		last, count := event.LastTimestamp.Time, event.Count
		if event.Series != nil {
			last, count = event.Series.LastObservedTime.Time, event.Series.Count
		}
		if last.IsZero() {
			last = event.EventTime.Time
		}
		if newest == nil || last.After(newest.Last) {
			newest = &Failure{Reason: event.Reason, Message: event.Message, Count: max(1, count), Last: last}
		}
	}
	return newest, nil
}

// observeSecret checks whether the provisioner secret exists. It does not read its contents.
func (x *Explainer) observeSecret(ctx context.Context, e *ClaimExplanation) {
	ref := e.Plan.Secrets.Provisioner
	if ref == nil {
		return
	}
	const check, statement = "SecretExists", "the provisioner secret exists"
	switch err := x.SecretExists(ctx, ref.Namespace, ref.Name); {
	case err == nil:
		e.addObserved(check, statement, CheckPassed, "")
	case apierrors.IsNotFound(err):
		e.addObserved(check, statement, CheckFailed, fmt.Sprintf("secret %s/%s does not exist", ref.Namespace, ref.Name))
		if e.Answer == AnswerCreate {
			e.Answer = AnswerRefuse
		}
	default:
		e.addObserved(check, statement, CheckUnknown, unreadable("get secrets in namespace "+ref.Namespace, err))
	}
}

// observePods adds why no node is selected: the PodScheduled conditions of the pods that use the claim.
func (x *Explainer) observePods(ctx context.Context, e *ClaimExplanation) {
	pods, err := x.Reader.Client.CoreV1().Pods(e.Claim.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		e.addObserved("PodScheduled", "a pod that uses the claim can be scheduled", CheckUnknown, unreadable("list pods", err))
		return
	}
	users := 0
	for i := range pods.Items {
		pod := &pods.Items[i]
		if !slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
			return v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == e.Claim.Name
		}) {
			continue
		}
		users++
		for _, condition := range pod.Status.Conditions {
			if condition.Type == corev1.PodScheduled && condition.Status == corev1.ConditionFalse {
				e.notef("Pod %s cannot be scheduled: %s", pod.Name, condition.Message)
			}
		}
	}
	if users == 0 {
		e.notef("No pod uses the claim.")
	}
}

// observeFinalizers adds what the finalizers of a claim that is being deleted wait for.
func (x *Explainer) observeFinalizers(e *ClaimExplanation) {
	for _, finalizer := range e.Claim.Finalizers {
		switch finalizer {
		case wellknown.FinalizerCloneSource:
			key, users := source.ClaimKey(e.Claim.Namespace, e.Claim.Name), []string{}
			for _, claim := range x.ClaimsBySource(key) {
				if source.Pending(claim) {
					users = append(users, claim.Namespace+"/"+claim.Name)
				}
			}
			e.notef("The finalizer %s stays while clones of the claim are pending: %s.", finalizer, cmp.Or(strings.Join(users, ", "),
				"none. The sidecar of its driver removes it within --retry-interval-max of the deletion"))
		case "kubernetes.io/pvc-protection":
			e.notef("The finalizer %s stays while a pod uses the claim.", finalizer)
		default:
			e.notef("The finalizer %s belongs to another controller.", finalizer)
		}
	}
}

// exhaustedQuotas describes the ResourceQuotas of a namespace that may prevent the creation of a claim.
func (x *Explainer) exhaustedQuotas(ctx context.Context, namespace string) []string {
	quotas, err := x.Reader.Client.CoreV1().ResourceQuotas(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil
	}
	var exhausted []string
	for _, quota := range quotas.Items {
		for name, hard := range quota.Status.Hard {
			used := quota.Status.Used[name]
			if strings.Contains(string(name), "storage") || strings.Contains(string(name), "persistentvolumeclaims") {
				if used.Cmp(hard) >= 0 {
					exhausted = append(exhausted, fmt.Sprintf("ResourceQuota %s: %s %s of %s are used", quota.Name, name, used.String(), hard.String()))
				}
			}
		}
	}
	slices.Sort(exhausted)
	return exhausted
}

// unreadable returns the cause of an object that cannot be read: which right is missing, or err.
func unreadable(verb string, err error) string {
	if apierrors.IsForbidden(err) {
		return "insufficient permissions to " + verb + ": bind the ClusterRole of explain-rights.yaml to this user"
	}
	return err.Error()
}
