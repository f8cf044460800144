package explain

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/remedy"
	"github.com/csi-sidecars/external-provisioner/pkg/nodedeployment"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// backoff says when a failed attempt is repeated.
func (x *Explainer) backoff() string {
	return fmt.Sprintf("after %s, then with exponential backoff of up to %s", x.RetryStart, x.RetryMax)
}

// tellRetry gives the command that ends the backoff of the object, if it has one.
func (e *Explanation) tellRetry(longest time.Duration, goal, command string) {
	isIdle := slices.Contains([]Answer{AnswerNothing, AnswerWait, AnswerNoDriver}, e.Answer)
	if !e.LastFailure.ofAttempt() || isIdle || e.failed("SidecarRunning") {
		return
	}

	limit := delay.Format(longest)
	if longest == options.New(options.Environment{}).Work.RetryMax { // The sidecar's arguments may be unknown.
		limit += " by default"
	}
	e.tellf("Failures are retried with a backoff of at most %s (--retry-interval-max). To %s, run %s",
		limit, goal, hint.Command(command))
}

// tellClaimRetry must be called after the Status is set.
func (e *ClaimExplanation) tellClaimRetry(longest time.Duration) {
	isTooSmall := e.LastFailure != nil && strings.Contains(e.LastFailure.Message, hint.RecreateLarger)
	wouldFailAgain := e.Status == StatusBlocked || isTooSmall
	if !provisioning.IsOrphaned(e.Claim) && !e.awaitsPod && !wouldFailAgain {
		e.tellRetry(longest, "retry now", remedy.RetryProvisioning(e.Claim))
	}
}

// noteNotNeeded adds when a claim that needs no volume now is evaluated again.
func (x *Explainer) noteNotNeeded(e *ClaimExplanation, need provisioning.Need) {
	if need == provisioning.MissingClass {
		e.notef("It is retried %s, and when the StorageClass is created.", x.backoff())
	} else if e.Claim.Spec.VolumeName == "" && e.Claim.DeletionTimestamp == nil {
		e.notef("The PVC is evaluated again when it changes.")
	}
}

// noteFailed adds what follows an attempt that ends with err before the driver is called.
func (x *Explainer) noteFailed(e *ClaimExplanation, err error) {
	switch {
	case outcome.Of(err) == outcome.NotOurs:
		e.tellf("A volume populator is expected to provision the PVC, which gets one event about that.")
	case outcome.Of(err) == outcome.Reschedule && e.Claim.Annotations[wellknown.AnnSelectedNode] != "":
		e.tellf("The PVC gets an event with the cause, and its selected node is removed, so that the scheduler selects one again.")
	default:
		e.notef("The PVC gets an event with the cause. It is retried %s, and when the PVC changes.", x.backoff())
	}
	if provisioning.ReasonOf(err) == provisioning.ReasonAttributes {
		e.tellf("It is retried within seconds when its VolumeAttributesClass appears.")
	}
}

// noteSourcePlace adds which node tries first for a claim with a data source.
func (x *Explainer) noteSourcePlace(ctx context.Context, e *ClaimExplanation) error {
	place, err := x.Reader.LocateSource(ctx, e.Claim)
	switch {
	case err != nil:
	case place.OutOfReach:
		e.tellf("The data source is %s. This node tries only after that node has given up the PVC, or has not taken it within %s.",
			place.Where, nodedeployment.SourcePriority)
	case place.Where != "":
		e.tellf("The data source is on this node, which tries before all others.")
	}
	return err
}

// noteCall adds what happens before and after the call of CreateVolume.
func (x *Explainer) noteCall(e *ClaimExplanation) {
	plan := e.Plan
	if note := plan.SourceNote(); note != "" {
		e.tellf("Placement: %s.", note)
	}
	if e.SourceFinalizer != "" && !e.SourceProtected {
		e.notef("Before the call, %s %s/%s gets the finalizer %s.", plan.Source.KindName, plan.Source.Namespace, plan.Source.Name, e.SourceFinalizer)
	}
	if ref := plan.Secrets.Provisioner; ref != nil {
		e.notef("Before the call, Secret %s/%s is read.", ref.Namespace, ref.Name)
	}
	if x.Operations != nil && !x.Operations.ReadOnly && e.Answer != AnswerResume {
		e.notef("Before the call, the operation is recorded in a Lease.")
	}
	form := ""
	if plan.Translated {
		form = fmt.Sprintf(" in the form of %s", x.Reader.Settings.InTree)
	}
	policy := ptr.Deref(plan.Class.ReclaimPolicy, corev1.PersistentVolumeReclaimDelete)
	e.notef("When the driver has created the volume, PersistentVolume %s is saved for the PVC%s, with reclaim policy %s.", plan.Request.GetName(), form, policy)
	again := "the call is repeated " + x.backoff()
	if plan.Reschedulable {
		again += "; for RESOURCE_EXHAUSTED the selected node is removed from the PVC, so that the scheduler selects another"
	}
	e.notef("If the driver fails, the PVC gets an event, and %s.", again)
}
