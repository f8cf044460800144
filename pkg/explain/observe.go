package explain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/settingwatch"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// observeClaim adds why the claim waits, and what the controllers do not check, such as whether the secret exists. The
// result is CheckUnknown for what cannot be read.
func (x *Explainer) observeClaim(ctx context.Context, e *ClaimExplanation) {
	claim := e.Claim
	f := waits.ClaimFacts{
		Claim: claim, Driver: x.Reader.Settings.Driver, Sidecar: x.health(e.node, e.record),
		Class: x.Reader.Cache.Class(volume.ClassName(claim)), PV: x.Reader.ExistingPV(claim),
		MaxCreatesPerSource: x.maxCreatesPerSource,
		PublishesCapacity:   x.publishesCapacity,
		Deletion: func(name string) (waits.Wait, bool) {
			deletion, err := x.PersistentVolume(ctx, name)
			if err != nil {
				return waits.Wait{}, !errors.Is(err, ErrNoObject)
			}
			return deletion.wait, waits.VolumeWaits(deletion.PV)
		},
		Rebind: e.rebind, NamespaceErr: e.namespaceErr,
	}
	if claim.Spec.VolumeName != "" {
		f.PV = x.Reader.Cache.PV(claim.Spec.VolumeName)
	}
	if waits.ClaimWaits(claim) {
		f.Records, f.RecordsErr = x.records(ctx)
	}
	if claim.DeletionTimestamp != nil && x.ClaimsBySource != nil {
		f.Clones = x.ClaimsBySource(source.ClaimKey(claim.Namespace, claim.Name))
	}
	sidecarsTurn := x.observeWait(ctx, e, f)
	needsVolume := claim.DeletionTimestamp == nil && claim.Spec.VolumeName == ""
	switch {
	case !waits.ClaimWaits(claim):
	case needsVolume && e.failed("ProvisionerMatches") && volume.Provisioner(claim) != "":
		e.Status = StatusUnknown // another driver's
	case !sidecarsTurn:
		e.adopt(e.wait)
	case e.Plan != nil:
		x.observeTopology(e)
		x.observeSecret(ctx, e)
	}
}

// observeWait completes the facts with the claim's events and pods, and sets the wait as status would judge it.
func (x *Explainer) observeWait(ctx context.Context, e *ClaimExplanation, f waits.ClaimFacts) (sidecarsTurn bool) {
	f.Cluster = x.follow(ctx, e.Claim.Namespace)
	if x.listedClaims == nil { // These notes come first, because they may have the only trace of the cause.
		for _, note := range f.Cluster.SchedulingNotes(waits.KeyOf(e.Claim)) {
			e.tellf("%s", note)
		}
	}

	f.NodeSelected = cluster.NodeSelected(e.Claim)
	f.Events, f.EventsErr = x.observeEvents(ctx, &e.Explanation, e.Claim)
	e.LastFailure = (*Failure)(f.LastFailure())
	if !waits.ClaimWaits(e.Claim) {
		e.Status, e.Cause = StatusIdle, "it is bound to PersistentVolume "+e.Claim.Spec.VolumeName
		x.observeBound(e, f.Cluster)
		return false
	}
	e.awaitsPod = e.Claim.DeletionTimestamp == nil && e.Claim.Spec.VolumeName == "" && f.AwaitsPod()
	if e.awaitsPod || e.Claim.DeletionTimestamp != nil || f.ClassErr != nil {
		f.Pods, f.PodsErr = f.Cluster.PodsOf(e.Claim)
	}
	if e.awaitsPod && f.PodsErr != nil {
		e.addObserved("PodScheduled", "a pod that uses the PVC can be scheduled", CheckUnknown, waits.Unreadable("list pods", f.PodsErr))
	}
	if !x.callerDescribesDeletion {
		e.warnIfDeleted()
	}
	e.wait, sidecarsTurn = waits.OfClaim(f)
	if clash := f.Cluster.NameClash(e.Claim).Cause; !strings.Contains(e.wait.Cause, clash) {
		e.tellf("Also, %s.", clash)
	}
	// The event has the next command. It is shown also if the sidecar seems down, which then is the cause.
	if _, event := f.LastDeferral(f.LastFailure()); event != nil && e.wait.HeldBy == "" && e.wait.Cause != event.Message {
		e.tellf("The sidecar reports: %s", event.Message)
	}
	return sidecarsTurn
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

// observeEvents returns the events of an object, and notes the last warning that is no failure.
func (x *Explainer) observeEvents(ctx context.Context, e *Explanation, object metav1.Object) ([]*corev1.Event, error) {
	events, err := x.eventsOf(ctx, object)
	if err != nil {
		e.addObserved("NoFailure", "the last attempt has not failed", CheckUnknown, waits.Unreadable("list events", err))
	}
	for _, event := range slices.Backward(events) { // Their names end with the time of their creation.
		if claim, ok := object.(*corev1.PersistentVolumeClaim); ok && waits.IsSuperseded(event, claim) {
			continue
		}
		// Mistaken settings and a deleted PersistentVolume are judged anew, because their events outlive the correction.
		repeatsPV := event.Reason == "DeleteDelayLost" && x.follow(ctx, object.GetNamespace()).PVs != nil
		if waits.IsForeign(event) && event.Reason != settingwatch.Reason && !repeatsPV {
			e.tellf("Another component warned: %s", waits.QuoteEvent(event, x.clock.Now()))
			break
		}
	}
	return events, err
}

func (x *Explainer) eventsOf(ctx context.Context, object metav1.Object) ([]*corev1.Event, error) {
	if x.listedClaims[waits.KeyOf(object)] == nil {
		return readEvents(ctx, x.Reader.Client, object.GetNamespace(), object.GetUID())
	}
	events, err := x.followed.Events[wellknown.KindClaim]()
	return events[object.GetUID()], err
}

func readEvents(ctx context.Context, client kubernetes.Interface, namespace string, uid types.UID) ([]*corev1.Event, error) {
	// The events of objects without a namespace are in the default one.
	list := client.CoreV1().Events(cmp.Or(namespace, metav1.NamespaceDefault)).List
	return locate.All[corev1.Event](ctx, locate.Query{Resource: "events", Fields: "involvedObject.uid=" + string(uid)}, list)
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
