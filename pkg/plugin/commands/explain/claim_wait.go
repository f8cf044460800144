package explain

import (
	"context"
	"errors"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// This file adds the causes that the controllers' own checks don't find, such as a pod that is not
// scheduled or a Secret that doesn't exist. A check of something unreadable gets CheckUnknown.

// observeClaim adds why the claim waits. If it waits only for the sidecar, observeClaim also checks
// the topology and the Secret of the planned request.
func (x *Explainer) observeClaim(ctx context.Context, expl *ClaimExplanation) {
	claim := expl.Claim
	waitsForSidecar := x.observeWait(ctx, expl, x.claimFacts(ctx, expl))
	if !waits.ClaimWaits(claim) {
		return
	}

	hasOtherProvisioner := expl.hasFailed("ProvisionerMatches") && volume.Provisioner(claim) != ""
	switch {
	case needsVolume(claim) && hasOtherProvisioner:
		expl.Status = StatusUnknown // The checks of this driver say nothing about the claim.
	case !waitsForSidecar:
		expl.setStatusFromWait(expl.wait)
	case expl.Plan != nil:
		x.observeTopology(expl)
		x.observeSecret(ctx, expl)
	}
}

// needsVolume reports whether the claim has no volume and is not being deleted.
func needsVolume(claim *corev1.PersistentVolumeClaim) bool {
	return claim.Spec.VolumeName == "" && claim.DeletionTimestamp == nil
}

// claimFacts gathers the input of waits.OfClaim, except for the events and pods, which observeWait
// adds.
func (x *Explainer) claimFacts(ctx context.Context, expl *ClaimExplanation) waits.ClaimFacts {
	claim := expl.Claim
	facts := waits.ClaimFacts{
		Claim:               claim,
		Driver:              x.Reader.Settings.Driver,
		Sidecar:             x.sidecarHealth(expl.selectedNode, expl.record),
		Class:               x.Reader.Cache.Class(volume.ClassName(claim)),
		PV:                  x.Reader.ExistingPV(claim),
		MaxCreatesPerSource: x.maxCreatesPerSource,
		PublishesCapacity:   x.publishesCapacity,
		Rebind:              expl.rebindDecision,
		NamespaceErr:        expl.namespaceErr,
		Deletion: func(pvName string) (waits.Wait, bool) {
			return x.deletionWait(ctx, pvName)
		},
	}

	if claim.Spec.VolumeName != "" {
		// The command's own list has the annotations that the sidecar's cache drops.
		listed := x.relatedObjects(ctx, claim.Namespace).PVs[claim.Spec.VolumeName]
		facts.PV = x.Reader.Cache.PV(claim.Spec.VolumeName)
		if waits.IsCopy(claim, listed) {
			facts.PV = listed
		}
	}
	if waits.NeedsOriginal(claim, facts.PV) {
		facts.Original, facts.OriginalErr = x.findClaim(ctx, deleteguard.ClaimOf(facts.PV))
	}
	if waits.ClaimWaits(claim) {
		facts.Records, facts.RecordsErr = x.operationRecords(ctx)
	}
	if claim.DeletionTimestamp != nil && x.ClaimsBySource != nil {
		facts.Clones = x.ClaimsBySource(source.ClaimKey(claim.Namespace, claim.Name))
	}
	return facts
}

// deletionWait returns why the deletion of a PersistentVolume waits, and whether it is still
// pending. A PersistentVolume that exists but cannot be explained counts as pending.
func (x *Explainer) deletionWait(ctx context.Context, pvName string) (wait waits.Wait, isPending bool) {
	deletion, err := x.PersistentVolume(ctx, pvName)
	if err != nil {
		return waits.Wait{}, !errors.Is(err, ErrNoObject)
	}
	return deletion.wait, waits.VolumeWaits(deletion.PV)
}

// observeWait completes the facts with the claim's events and pods, and sets expl.wait to what the
// command status would report. It returns true if nothing but the sidecar holds the claim up.
func (x *Explainer) observeWait(
	ctx context.Context, expl *ClaimExplanation, facts waits.ClaimFacts,
) (waitsForSidecar bool) {
	claim := expl.Claim
	facts.Cluster = x.relatedObjects(ctx, claim.Namespace)
	if !x.explainsAllClaims() {
		// These notes come first, because they may have the only trace of the cause.
		for _, note := range facts.Cluster.SchedulingNotes(waits.KeyOf(claim)) {
			expl.addNotef("%s", note)
		}
	}

	facts.NodeSelected = cluster.NodeSelected(claim)
	facts.Events, facts.EventsErr = x.observeEvents(ctx, &expl.Explanation, claim)
	expl.LastFailure = facts.LastFailure()
	if !waits.ClaimWaits(claim) {
		expl.Status = StatusIdle
		expl.Cause = "it is bound to PersistentVolume " + claim.Spec.VolumeName
		x.observeBoundClaim(expl, facts.Cluster)
		return false
	}

	expl.awaitsPod = needsVolume(claim) && facts.AwaitsPod()
	causeMayBeInPods := expl.awaitsPod || claim.DeletionTimestamp != nil || facts.ClassErr != nil
	if causeMayBeInPods {
		facts.Pods, facts.PodsErr = facts.Cluster.PodsOf(claim)
	}
	if expl.awaitsPod && facts.PodsErr != nil {
		expl.addClusterCheck("PodScheduled", "a pod that uses the PVC can be scheduled",
			CheckUnknown, waits.Unreadable("list pods", facts.PodsErr))
	}
	if !x.callerDescribesDeletion {
		expl.warnIfDeleted()
	}

	expl.wait, waitsForSidecar = waits.OfClaim(facts)
	expl.noteFurtherCauses(facts)
	return waitsForSidecar
}

// noteFurtherCauses adds notes for the causes that e.wait doesn't mention.
func (e *ClaimExplanation) noteFurtherCauses(facts waits.ClaimFacts) {
	// The claim may have the name that a pod needs for an ephemeral volume.
	nameClash := facts.Cluster.NameClash(e.Claim).Cause
	if nameClash != "" && !strings.Contains(e.wait.Cause, nameClash) {
		e.addNotef("Also, %s.", nameClash)
	}

	// The event in which the sidecar has deferred the claim names the next command to run. So it is
	// shown even if the wait has another cause, such as a sidecar that seems to be down.
	_, deferral := facts.LastDeferral(facts.LastFailure())
	if deferral != nil && e.wait.HeldBy == "" && e.wait.Cause != deferral.Message {
		e.addNotef("The sidecar reports: %s", deferral.Message)
	}
}

// observeTopology checks whether a node with the driver is in the requested topology. A driver may
// create a volume where it has no node, and then no pod can use the volume.
func (x *Explainer) observeTopology(expl *ClaimExplanation) {
	const (
		checkType = "TopologyHasNodes"
		statement = "a node with the driver is in the requested topology"
	)
	requisite := expl.Plan.Request.GetAccessibilityRequirements().GetRequisite()
	nodeSegments, known := x.Segments()
	if len(requisite) == 0 || !known {
		return
	}

	for _, term := range requisite {
		selector := labels.SelectorFromSet(term.GetSegments())
		for _, segment := range nodeSegments {
			if selector.Matches(labels.Set(segment)) {
				expl.addClusterCheck(checkType, statement, CheckPassed, "")
				return
			}
		}
	}

	cause := fmt.Sprintf("no node that registered the driver is in %v", requisite[0].GetSegments())
	expl.addClusterCheck(checkType, statement, CheckFailed, cause)
}

// observeSecret checks whether the provisioner Secret exists. It does not read its contents.
func (x *Explainer) observeSecret(ctx context.Context, expl *ClaimExplanation) {
	const (
		checkType = "SecretExists"
		statement = "the provisioner secret exists"
	)
	ref := expl.Plan.Secrets.Provisioner
	if ref == nil {
		return
	}

	err := x.SecretExists(ctx, ref.Namespace, ref.Name)
	switch {
	case err == nil:
		expl.addClusterCheck(checkType, statement, CheckPassed, "")
	case apierrors.IsNotFound(err):
		expl.Cause = fmt.Sprintf("secret %s/%s does not exist", ref.Namespace, ref.Name)
		expl.addClusterCheck(checkType, statement, CheckFailed, expl.Cause)
		if expl.Answer == AnswerCreate {
			expl.refuse(expl.Cause)
		}
	default:
		cause := fmt.Sprintf("secret %s/%s cannot be checked: %v", ref.Namespace, ref.Name, err)
		expl.addClusterCheck(checkType, statement, CheckUnknown, cause)
	}
}
