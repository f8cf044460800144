package explain

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// observeClaim adds what the controllers do not check: the last failure, whether the secret exists, and why no node is selected.
// The result is CheckUnknown for what cannot be read.
func (x *Explainer) observeClaim(ctx context.Context, e *ClaimExplanation) {
	class := x.Reader.Cache.Class(volume.ClassName(e.Claim))
	x.observeFailure(ctx, &e.Explanation, e.Claim, waits.AwaitsHandOver(e.Claim, class))
	switch {
	case e.Claim.DeletionTimestamp != nil:
		x.observeFinalizers(ctx, e)
	case e.Claim.Spec.VolumeName != "":
		x.observeBinding(e)
	case class != nil && provisioning.WaitsForConsumer(class) && volume.SelectedNode(e.Claim) == "":
		x.observeScheduling(ctx, e)
	case e.failed("ProvisionerMatches") && volume.Provisioner(e.Claim) != "":
		e.Status = StatusUnknown // another driver's
	case e.Plan != nil:
		x.observeTopology(e)
		x.observeSecret(ctx, e)
	}
}

// observeBinding adds why a claim that names its PersistentVolume is not bound to it.
func (x *Explainer) observeBinding(e *ClaimExplanation) {
	name := e.Claim.Spec.VolumeName
	if e.Claim.Status.Phase == corev1.ClaimBound {
		e.Status, e.Cause = StatusIdle, "it is bound to PersistentVolume "+name
		return
	}
	e.Cause = waits.Binding(e.Claim, x.Reader.Cache.PV(name)).Cause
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
func (x *Explainer) observeFailure(ctx context.Context, e *Explanation, object metav1.Object, awaitsHandOver bool) {
	failure, err := lastFailure(ctx, x.Reader.Client, object.GetNamespace(), object.GetUID(), awaitsHandOver)
	if err != nil {
		e.addObserved("NoFailure", "the last attempt has not failed", CheckUnknown, waits.Unreadable("list events", err))
		return
	}
	if e.LastFailure = failure; failure.ofAttempt() && e.Answer != AnswerNothing && e.Answer != AnswerWait {
		e.notef("Failures are retried with exponential backoff: the next attempt comes at most %s after the last.", x.RetryMax)
	}
}

// LastFailure returns the newest Warning event of the object with that UID, nil if there is none. Failed attempts come first. The API
// server keeps events for a limited time. Failures of kube-controller-manager to hand a claim over are left out.
func LastFailure(ctx context.Context, client kubernetes.Interface, namespace string, uid types.UID) (*Failure, error) {
	return lastFailure(ctx, client, namespace, uid, false)
}

func lastFailure(
	ctx context.Context, client kubernetes.Interface, namespace string, uid types.UID, awaitsHandOver bool,
) (*Failure, error) {
	// The events of objects without a namespace are in the default one.
	list, err := client.CoreV1().Events(cmp.Or(namespace, metav1.NamespaceDefault)).List(ctx, metav1.ListOptions{
		FieldSelector: fields.Set{"involvedObject.uid": string(uid), "type": corev1.EventTypeWarning}.String(),
	})
	if err != nil {
		return nil, err
	}
	var newest *waits.Failure
	for i := range list.Items {
		if event := &list.Items[i]; awaitsHandOver || !waits.FailedHandOver(event) {
			newest = newest.Newer(event)
		}
	}
	return (*Failure)(newest), nil
}

func (f *Failure) ofAttempt() bool { return (*waits.Failure)(f).OfAttempt() }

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
		e.Cause = fmt.Sprintf("secret %s/%s does not exist", ref.Namespace, ref.Name)
		e.addObserved(check, statement, CheckFailed, e.Cause)
		if e.Answer == AnswerCreate {
			e.Answer = AnswerRefuse
		}
	default:
		e.addObserved(check, statement, CheckUnknown, fmt.Sprintf("secret %s/%s cannot be checked: %v", ref.Namespace, ref.Name, err))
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
