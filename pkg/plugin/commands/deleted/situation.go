package deleted

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
)

// situation is how a volume relates to the claim that should get it. Each plan is in exactly one
// situation. docs/design/undelete.md says what undelete does in each.
type situation int

const (
	// noVolume means that no volume could be chosen.
	noVolume situation = iota
	// claimScaledDown means that the claim isn't deleted yet, but will be deleted with the pod that
	// owns it, because their StatefulSet was scaled down.
	claimScaledDown
	// claimTerminating means that the deleted claim still has the volume.
	claimTerminating
	// volumeTerminating means that the PV is deleted too, and stays only as long as the deleted
	// claim or a pod has it, or its shield hides it.
	volumeTerminating
	// claimRecreated means that a claim of the name has another volume, the interim volume.
	claimRecreated
	// claimGone means that no claim has the name.
	claimGone
	// claimPending means that a claim of the name has no volume yet.
	claimPending
	// claimBinding means that the claim asks for the volume by name, and isn't Bound yet.
	claimBinding
	// claimBound means that the claim is Bound to the volume.
	claimBound
)

// newPlan returns a plan with the facts about the volume and its target. It decides nothing.
func (s *clusterState) newPlan(v *volume, r request) plan {
	target := types.NamespacedName{
		Namespace: v.claimKey.Namespace,
		Name:      cmp.Or(r.asClaim, r.Claim, v.claimKey.Name),
	}
	claim := s.claims[target]
	p := plan{
		volume:        v,
		request:       r,
		target:        target,
		existingClaim: claim,
		situation:     s.situationOf(v, claim),
		safety:        s.safetyOf(v),
		isIntact:      s.isIntact(v, r),
	}
	if p.situation == claimRecreated {
		p.interim = s.volumeOf(claim)
	}
	return p
}

// situationOf returns how the volume relates to the claim with the target's name, which may be nil.
func (s *clusterState) situationOf(v *volume, claim *corev1.PersistentVolumeClaim) situation {
	switch {
	case v.isTerminatingButIntact():
		return volumeTerminating
	case v.deletedClaim != nil && s.deletedAt(v.deletedClaim).IsZero():
		return claimScaledDown
	case v.deletedClaim != nil:
		return claimTerminating
	case claim == nil:
		return claimGone
	case hasOtherVolume(claim, v.pv):
		return claimRecreated
	case claim.Spec.VolumeName == "":
		return claimPending
	case s.isDeleted(claim):
		// The claim asks for the volume, but must not be bound: the volume would be released again
		// when the claim disappears.
		return claimPending
	case rebind.IsBound(claim) && v.pv.Spec.ClaimRef.UID == claim.UID:
		return claimBound
	}
	return claimBinding
}

// bindsClaim reports whether the existing claim asks for the volume, or already has it.
func (p plan) bindsClaim() bool { return p.situation == claimBinding || p.situation == claimBound }

// createsClaim reports whether --as-claim creates the claim.
func (p plan) createsClaim() bool { return p.situation == claimGone && p.request.asClaim != "" }

// replacesClaim reports whether the existing claim has to make way for a new one.
func (p plan) replacesClaim() bool {
	return p.situation == claimTerminating || p.situation == claimRecreated
}

// hasOldClaim reports whether a claim exists that can't keep or get the volume, because it is
// deleted or has another volume.
func (p plan) hasOldClaim() bool {
	if p.existingClaim == nil {
		return false
	}
	return p.replacesClaim() || p.situation == claimScaledDown || p.situation == volumeTerminating
}

// ongoingRestart returns the record of a restart that has begun for this volume and claim, and
// isn't finished. It returns nil if there is none.
func (p plan) ongoingRestart() *restartRecord {
	if p.volume == nil || p.target != p.claimKey {
		return nil
	}
	record := p.lastRestart()
	if record == nil || record.Finished {
		return nil
	}
	if p.hasOldClaim() && p.existingClaim.UID != record.ClaimUID {
		// The record is about an earlier claim of this name.
		return nil
	}
	return record
}

// oldClaimUID returns the UID of the claim that a restart replaces or has replaced, or "".
func (p plan) oldClaimUID() types.UID {
	if p.hasOldClaim() {
		return p.existingClaim.UID
	}
	if record := p.ongoingRestart(); record != nil {
		return record.ClaimUID
	}
	if p.situation == claimBound && p.lastRestart() != nil {
		return p.lastRestart().ClaimUID
	}
	return ""
}
