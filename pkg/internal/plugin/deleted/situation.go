package deleted

import (
	"cmp"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
)

// situation is how a volume stands to the claim that should get it. docs/design/undelete.md describes how one leads to the next.
type situation int

const (
	// noVolume: no volume could be chosen.
	noVolume situation = iota
	// claimDoomed: the claim isn't deleted yet, but will be deleted with the pod that owns it.
	claimDoomed
	// claimTerminating: the deleted claim still has the volume.
	claimTerminating
	// volumeTerminating: the PersistentVolume is deleted too, and stays only as long as the deleted claim or a pod has it.
	volumeTerminating
	// claimRecreated: a claim of the name has another volume, the interim one.
	claimRecreated
	// claimGone: no claim has the name.
	claimGone
	// claimPending: a claim of the name has no volume yet.
	claimPending
	// claimBinding: the claim asks for the volume by name, and isn't Bound yet.
	claimBinding
	// claimBound: the claim is Bound to the volume.
	claimBound
)

// situate returns the facts of a plan, without any decision.
func (s *snapshot) situate(v *volume, r request) plan {
	target := types.NamespacedName{Namespace: v.claim.Namespace, Name: cmp.Or(r.asClaim, r.Claim, v.claim.Name)}
	p := plan{volume: v, request: r, target: target, existing: s.claims[target], safe: v.safety(s.now)}
	switch claim := p.existing; {
	case v.isVanishing():
		p.situation = volumeTerminating
	case v.heldBy != nil && s.deletedAt(v.heldBy).IsZero():
		p.situation = claimDoomed
	case v.heldBy != nil:
		p.situation = claimTerminating
	case claim == nil:
		p.situation = claimGone
	case hasOtherVolume(claim, v.pv):
		p.situation, p.interim = claimRecreated, s.volumeOf(claim)
	case claim.Spec.VolumeName == "", s.isDeleted(claim): // To bind a deleted claim would release the volume when that claim goes.
		p.situation = claimPending
	case rebind.IsBound(claim) && v.pv.Spec.ClaimRef.UID == claim.UID:
		p.situation = claimBound
	default:
		p.situation = claimBinding
	}
	return p
}

// binds reports whether the existing claim asks for the volume.
func (p plan) binds() bool { return p.situation == claimBinding || p.situation == claimBound }

// creates reports whether --as-claim creates the claim.
func (p plan) creates() bool { return p.situation == claimGone && p.request.asClaim != "" }

// replaces reports whether the existing claim has to make way for a new one.
func (p plan) replaces() bool {
	return p.situation == claimTerminating || p.situation == claimRecreated
}

// hasOldClaim reports whether the existing claim is one that cannot stay with the volume.
func (p plan) hasOldClaim() bool {
	return p.existing != nil && (p.replaces() || p.situation == claimDoomed || p.situation == volumeTerminating)
}

// begun returns the restart that is under way for this very volume and claim, or nil.
func (p plan) begun() *restartRecord {
	if p.volume == nil || p.target != p.claim {
		return nil
	}
	record := p.lastRestart()
	if record == nil || record.Finished {
		return nil
	}
	if isLaterClaim := p.hasOldClaim() && p.existing.UID != record.ClaimUID; isLaterClaim {
		return nil
	}
	return record
}

// oldUID returns the UID of the claim that a restart replaces or has replaced; "" if there is none.
func (p plan) oldUID() types.UID {
	switch {
	case p.hasOldClaim():
		return p.existing.UID
	case p.begun() != nil, p.situation == claimBound && p.lastRestart() != nil:
		return p.lastRestart().ClaimUID
	}
	return ""
}
