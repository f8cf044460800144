package explain

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/remedy"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
)

// addUndo adds the commands that bring the data of a waiting volume back.
func (x *Explainer) addUndo(ctx context.Context, e *VolumeExplanation, f guard.Facts, verdict guard.Verdict) error {
	// holder is the PVC of its namespace that asks for the volume, or nil.
	holder := verdict.Claim
	if holder != nil && e.Cause != verdict.Cause.Error() { // A sidecar that is down must not hide the way to the data.
		e.tellf("Also, %v", verdict.Cause)
	}
	if f.Delay.FromSeen {
		e.tellf("The PersistentVolume does not record when it was released. The sidecar counts from when it noticed the release, " +
			"so the volume may be deleted earlier. Its event has the exact time.")
	}
	pv, err := x.Reader.LivePV(ctx, e.PV) // the cache lacks size and modes
	if err != nil || pv == nil || pv.Spec.ClaimRef == nil {
		return err
	}
	isLost := x.tellLoss(ctx, e)
	if isLost {
		return nil
	}
	ref := pv.Spec.ClaimRef
	switch {
	case rebind.DeletionBegun(pv):
		e.tellf("The driver may have been asked to delete the volume already, so its data may be gone.")
	case rebind.Offers(f.Volume.Class, pv) && f.Claim == nil:
		e.tellf("Its class rebinds: if PVC %s/%s is recreated in time, it automatically gets the volume, or a Warning that says why not.", ref.Namespace, ref.Name)
	}
	e.undelete = x.undeleteCommand(pv, holder)
	e.undo = append([]string{remedy.ClaimInScript(pv, holder)}, remedy.CreateClaim(undo.ClaimFor(pv, ref.Name))...)
	for _, claim := range f.Asking {
		if claim.Namespace != ref.Namespace && holder == nil {
			e.tellf("PVC %s/%s in another namespace requests the volume, but that does not prevent its deletion: %s. "+
				"If that namespace is allowed to have the data, bind the two before then: %s",
				claim.Namespace, claim.Name, f.Delay, hint.Command(remedy.Bind(pv, claim)))
		}
	}
	return nil
}

// tellLoss reports whether the volume's node is gone. It then adds a note, which replaces all advice
// to bring the volume back.
func (x *Explainer) tellLoss(ctx context.Context, e *VolumeExplanation) bool {
	loss := x.follow(ctx, metav1.NamespaceAll).Loss(e.PV)
	if loss != "" {
		e.tellf("%s. %s.", loss, undo.IfNodeReturns(e.PV))
	}
	return loss != ""
}

// undeleteCommand returns the command undelete for a released volume; "" if that would refuse it. holder may be nil.
func (x *Explainer) undeleteCommand(pv *corev1.PersistentVolume, holder *corev1.PersistentVolumeClaim) string {
	s, ref := x.Surroundings, pv.Spec.ClaimRef
	if s == nil || ref == nil || pv.DeletionTimestamp != nil || rebind.DeletionBegun(pv) || retention.IsStandIn(pv) {
		return ""
	}
	if holder != nil && holder.Name != ref.Name {
		return ""
	}
	return remedy.UndeleteVolumes(pv.Name)
}
