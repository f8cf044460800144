package deleted

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
)

// This file has the checks of the table hazards in refusals.go. Each returns why stopping the pods
// of the plan's claim would endanger data, or "" if it finds no such danger. In these messages, "it"
// is the claim.

// deletedCompanionCause refuses if the pods also use a deleted claim that the user hasn't named.
func (r *rescue) deletedCompanionCause(p plan) string {
	return formatNames("its pods also use the deleted PVC[|s] %s, which [is|are] not rescued, "+
		"and can be erased or come back empty", r.deletedCompanions(p))
}

// unprotectedVolumeCause refuses if the pods may still have a volume of the same claim name that
// Retain can't protect, such as the volume of an earlier claim.
func (r *rescue) unprotectedVolumeCause(p plan) string {
	for _, v := range r.byClaim[p.target] {
		isStillHeld := v.deletedClaim != nil || v.isTerminatingButIntact()
		switch {
		case v.needsCopy() && isStillHeld:
			return v.copyWarning()
		case v.mayBeTerminatingButIntact():
			return v.unknownAttachmentsError().Error()
		case v.vanishesWithRetain() && !v.isHiddenByShield():
			return "PersistentVolume " + v.pv.Name + " of an earlier PVC is being deleted, and is still attached. " +
				saveWithoutRestart
		}
	}
	return ""
}

// revertedRetainCause refuses if the API server hasn't kept Retain on a volume of the claim's name,
// and no reservation keeps that volume either.
func (r *rescue) revertedRetainCause(p plan) string {
	for _, v := range r.byClaim[p.target] {
		if r.isReverted(v) && v.state != reserved {
			return revertedWarning(v)
		}
	}
	return ""
}

// ownedClaimCause refuses if a pod that has to stop owns a claim, which the garbage collector would
// then delete.
func (r *rescue) ownedClaimCause(p plan) string {
	if p.existingClaim == nil {
		// No pod has to stop.
		return ""
	}
	for _, pod := range r.affectedPods(p) {
		if owned := r.claimsDeletedWith(pod); len(owned) > 0 {
			return formatNames("pod "+pod.Name+" owns PVC[|s] %s, which would be deleted with it", owned)
		}
	}
	return ""
}

// claimsDeletedWith returns the names of the claims that the pod owns. It leaves out ephemeral
// claims, and deleted claims that this command rescues.
func (r *rescue) claimsDeletedWith(pod *corev1.Pod) []string {
	var names []string
	for _, claim := range r.claimsByOwner[pod.UID] {
		isRescued := r.isDeleted(claim) && r.isNamed(claim.Name)
		if waits.OwnsLastingClaim(pod, claim) && !isRescued {
			names = append(names, claim.Name)
		}
	}
	return names
}

// templateMisfitCause refuses if a StatefulSet would create a claim that can't get the old volume.
func (r *rescue) templateMisfitCause(p plan) string {
	set, nextClaim := r.workloads.claimFromTemplate(p.target.Name)
	if set == nil {
		return ""
	}
	if r.needsRestart(p) && !r.workloads.isOfExpectedReplica(p.target.Name) {
		// The StatefulSet has no such replica, so the restart creates the claim from its own copy.
		return ""
	}

	misfit := rebind.Misfit(nextClaim, p.pv)
	if hasOtherVolume(nextClaim, p.pv) {
		misfit = "the template names volume " + nextClaim.Spec.VolumeName
	}
	if misfit == "" {
		return ""
	}
	return fmt.Sprintf("it would come back empty, because the volume does not fit the template of StatefulSet %s: %s",
		set.Name, misfit)
}
