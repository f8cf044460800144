package explain

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

// This file tells the user how to get the data of a released volume back while the volume is still
// kept: during its delete delay, while a claim requests it, or under the reclaim policy Retain.

const deletionMayHaveBegun = "The driver may have been asked to delete the volume already, so its data may be gone."

// addUndoAdvice adds the commands and notes for a volume that is kept by its delete delay, or by a
// claim that requests it.
func (x *Explainer) addUndoAdvice(
	ctx context.Context, expl *VolumeExplanation, facts deleteguard.PVFacts, verdict deleteguard.Verdict,
) error {
	// requester is the claim in the deleted claim's namespace that requests the volume, or nil.
	requester := verdict.Claim
	if requester != nil && expl.Cause != verdict.Cause.Error() {
		// The cause may be a sidecar that is down, which must not hide the way to the data.
		expl.addNotef("Also, %v", verdict.Cause)
	}
	if requester != nil && requester.DeletionTimestamp != nil {
		expl.addNotef("PVC %s is being deleted, so the data can be erased even if you bind the two. First run %s",
			requester.Name, hint.Plugin("explain -n %s %s", requester.Namespace, requester.Name))
	}
	if facts.Delay.FromSeen {
		expl.addNotef("The PersistentVolume does not record when it was released. " +
			"The sidecar counts from when it noticed the release, so the volume may be deleted earlier. " +
			"Its event has the exact time.")
	}

	// The commands need the volume's size and modes, which the cache lacks.
	pv, err := x.Reader.LivePV(ctx, expl.PV)
	if err != nil || pv == nil || pv.Spec.ClaimRef == nil {
		return err
	}
	isNodeLost := x.noteLostNode(ctx, expl)
	if isNodeLost {
		return nil
	}

	claimRef := pv.Spec.ClaimRef
	switch {
	case rebind.DeletionBegun(pv):
		expl.addNotef(deletionMayHaveBegun)
	case rebind.Offers(facts.Volume.Class, pv) && facts.Claim == nil:
		expl.addNotef("Its class rebinds: if PVC %s/%s is recreated in time, "+
			"it automatically gets the volume, or a Warning that says why not.", claimRef.Namespace, claimRef.Name)
	}

	expl.undeleteCommand = x.undeleteCommandFor(pv, requester)
	patchCommand := remedy.ClaimInScript(pv, requester)
	createCommands := remedy.CreateClaim(undo.ClaimFor(pv, claimRef.Name))
	expl.undoCommands = append([]hint.Line{patchCommand}, createCommands...)

	if requester == nil {
		expl.noteRequestsFromOtherNamespaces(pv, facts.Asking, facts.Delay.String())
	}
	return nil
}

// noteRequestsFromOtherNamespaces adds a note for each claim that requests the volume from outside
// the deleted claim's namespace. Such a claim doesn't prevent the deletion, which outlook describes.
func (e *VolumeExplanation) noteRequestsFromOtherNamespaces(
	pv *corev1.PersistentVolume, asking []*corev1.PersistentVolumeClaim, outlook string,
) {
	for _, claim := range asking {
		if claim.Namespace == pv.Spec.ClaimRef.Namespace {
			continue
		}
		e.addNotef("PVC %s/%s in another namespace requests the volume, but that does not prevent its deletion: %s. "+
			"If that namespace is allowed to have the data, bind the two before then: %s",
			claim.Namespace, claim.Name, outlook, hint.Command(remedy.Bind(pv, claim)))
	}
}

// addUndeleteForRetained adds the undelete command for a released volume with the reclaim policy
// Retain.
func (x *Explainer) addUndeleteForRetained(ctx context.Context, expl *VolumeExplanation) {
	isNodeLost := x.noteLostNode(ctx, expl)
	if !isNodeLost {
		expl.undeleteCommand = x.undeleteCommandFor(expl.PV, nil)
	}
}

// noteLostNode adds a note and returns true if the volume is local to a node that no longer exists.
// That note replaces all advice on getting the data back.
func (x *Explainer) noteLostNode(ctx context.Context, expl *VolumeExplanation) bool {
	loss := x.relatedObjects(ctx, metav1.NamespaceAll).Loss(expl.PV)
	if loss == "" {
		return false
	}

	expl.addNotef("%s. %s.", loss, undo.IfNodeReturns(expl.PV))
	return true
}

// undeleteCommandFor returns the undelete command for a released volume, or no command if undelete
// would refuse the volume. requester is the claim that requests the volume, or nil.
func (x *Explainer) undeleteCommandFor(pv *corev1.PersistentVolume, requester *corev1.PersistentVolumeClaim) hint.Line {
	claimRef := pv.Spec.ClaimRef
	if x.Surroundings == nil || claimRef == nil {
		return hint.Line{}
	}

	isBeingDeleted := (pv.DeletionTimestamp != nil && !x.serving().Overlooks(pv)) || rebind.DeletionBegun(pv)
	isRequestedUnderOtherName := requester != nil && requester.Name != claimRef.Name
	// In a virtual cluster, the PersistentVolume may only stand for a volume of the host cluster,
	// which the host erases together with the claim.
	isStandIn := retention.IsStandIn(pv)
	if isBeingDeleted || isRequestedUnderOtherName || isStandIn {
		return hint.Line{}
	}
	return remedy.UndeleteVolumes(pv.Name)
}
