package waits

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

// This file explains a copy: a PVC whose spec.volumeName names the volume of another PVC, the
// original. People make one when they try to rename a PVC, or to restore it from saved YAML.
//
// The sidecar keeps a Released volume while a PVC in the same namespace names it. So once the
// original is deleted, the copy may be all that keeps the data, and the obvious remedy of recreating
// the copy erases that data.

// IsCopy reports whether the PVC names the PersistentVolume, which may be nil, although that is
// reserved for another PVC.
func IsCopy(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) bool {
	return pv != nil && claim.Spec.VolumeName == pv.Name && isReservedForOther(pv, claim)
}

// NeedsOriginal reports whether the wait of the PVC depends on ClaimFacts.Original.
func NeedsOriginal(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) bool {
	return IsCopy(claim, pv) && !volume.ShowsRelease(pv)
}

// originalState says whether the original still keeps its volume.
type originalState int

const (
	// originalKeepsVolume means that the original exists and is not being deleted, or that the volume
	// is reserved for a PVC that has yet to be bound.
	originalKeepsVolume originalState = iota
	// originalUnknown means that the original cannot be read.
	originalUnknown
	// originalTerminating means that the original was deleted, but still has the volume.
	originalTerminating
	// originalGone means that the volume is Released, or is about to be.
	originalGone
)

// copiedClaim is a PVC for which IsCopy is true.
type copiedClaim struct {
	claim    *corev1.PersistentVolumeClaim
	pv       *corev1.PersistentVolume
	original originalState
	// originalErr is set for originalUnknown.
	originalErr error
}

// asCopy returns the facts about a PVC for which IsCopy is true.
func (f ClaimFacts) asCopy() copiedClaim {
	return copiedClaim{
		claim:       f.Claim,
		pv:          f.PV,
		original:    f.stateOfOriginal(),
		originalErr: f.OriginalErr,
	}
}

func (f ClaimFacts) stateOfOriginal() originalState {
	ref := f.PV.Spec.ClaimRef
	switch {
	case volume.ShowsRelease(f.PV):
		return originalGone
	case ref.UID == "":
		// Kubernetes never releases a volume that is reserved by name alone.
		return originalKeepsVolume
	case f.OriginalErr != nil:
		return originalUnknown
	case f.Original == nil || f.Original.UID != ref.UID:
		// kube-controller-manager has not updated the phase yet.
		return originalGone
	case f.Cluster.isBeingDeleted(f.Original):
		return originalTerminating
	}
	return originalKeepsVolume
}

// wait returns the wait of a copy that is not being deleted.
func (c copiedClaim) wait() Wait {
	advice := cmp.Or(c.adviceOnData(), c.adviceBesideOriginal())
	return newWait(Blocked, reasonNotBound, c.describe()).withAdviceOnData(advice)
}

// addToDeletion adds what depends on a Terminating copy, if anything, to the wait for its finalizers.
func (c copiedClaim) addToDeletion(w Wait) Wait {
	advice := c.adviceOnData()
	if advice != "" {
		w.Cause = joinClauses(w.Cause, c.describe())
	}
	return w.withAdviceOnData(advice)
}

// describe says whose volume the copy names, and begins with a warning if the data is at risk.
func (c copiedClaim) describe() string {
	volume := "PersistentVolume " + c.pv.Name
	original := Quote(deleteguard.ClaimOf(c.pv).String())
	if c.original == originalKeepsVolume || c.original == originalUnknown {
		return volume + ", which spec.volumeName names, is reserved for PVC " + original
	}

	if c.isInNamespaceOfOriginal() {
		original = Quote(c.pv.Spec.ClaimRef.Name)
	}
	owner := "whose own PVC " + original + " is gone"
	if c.original == originalTerminating {
		owner = "whose own PVC " + original + " is being deleted"
	}

	const isOfEarlierClaim = "is reserved for an earlier PVC of this name"
	switch {
	case c.hasNameOfOriginal() && c.isDataRetained():
		return volume + ", which spec.volumeName names, " + isOfEarlierClaim
	case c.hasNameOfOriginal():
		return c.danger() + " the data on " + volume + ", which " + isOfEarlierClaim
	case c.isDataRetained():
		return "spec.volumeName names " + volume + ", " + owner
	}
	return c.danger() + " the data on " + volume + ", " + owner
}

// danger returns the beginning of a warning, which continues with "the data".
func (c copiedClaim) danger() string {
	switch {
	case !c.isInNamespaceOfOriginal():
		return "this PVC keeps no volume of another namespace, so the sidecar can erase"
	case c.isDeleted():
		return "removing this PVC, or a pod that holds it, can erase"
	case c.original == originalTerminating:
		// external-provisioner doesn't wait for the copy.
		return "deleting this PVC, or stopping the application's pods, can erase"
	}
	return "deleting this PVC can erase"
}

// adviceOnData returns the next step if the original may have been deleted. It returns "" while the
// data can't depend on the copy, which is the only time when recreating the copy may be advised.
func (c copiedClaim) adviceOnData() string {
	switch {
	case c.original == originalKeepsVolume, c.original == originalUnknown && c.isDataRetained():
		return ""
	case c.original == originalUnknown:
		return "Whether that PVC was deleted is unknown: " + Unreadable("get persistentvolumeclaims", c.originalErr) +
			". " + conditionalWarning(c.claim)
	}
	return c.nextStep()
}

// nextStep returns the step that leads to the data of an original that is Terminating or gone.
func (c copiedClaim) nextStep() string {
	if c.original == originalGone {
		return c.stepForReleasedVolume()
	}

	// Retain alone is no way out for a deleted PersistentVolume, and can even be harmful.
	retainSuffices := c.pv.DeletionTimestamp == nil && !retention.IsStandIn(c.pv)
	if c.isDeleted() && !deleteguard.Retains(c.pv) && retainSuffices {
		return c.retainStep()
	}
	return c.undeleteStep()
}

// stepForReleasedVolume is nextStep for an original that is gone.
func (c copiedClaim) stepForReleasedVolume() string {
	if hazard := retention.RepairHazard(c.pv, nil); hazard != "" {
		return hazard
	}
	if retention.IsStandIn(c.pv) {
		return retention.StandInWarning
	}

	isRetained := deleteguard.Retains(c.pv)
	isPVDeleted := c.pv.DeletionTimestamp != nil
	saveManifest := "The PersistentVolume was deleted too, and disappears once it has Retain, " +
		"so first save its manifest, from which you can recreate it: " + showManifest(c.pv)
	switch {
	case isPVDeleted && isRetained:
		return saveManifest
	case isPVDeleted && c.isDeleted():
		return saveManifest + ". Then keep the data with " + hint.Command(remedy.Retain(c.pv.Name))
	case c.isDeleted() && isRetained:
		return c.undeleteStep()
	case c.isDeleted():
		return c.retainStep()
	case c.hasNameOfOriginal() && !isPVDeleted:
		return "To bind the two, run " + hint.Command(remedy.UndeleteVolumes(c.pv.Name))
	case isRetained:
		return c.bindStep()
	}

	// That command knows when the volume is erased, and whether its deletion has begun.
	step := "To bind the two instead, follow the instructions of " + hint.Plugin("explain pv/%s", c.pv.Name)
	if !c.isInNamespaceOfOriginal() || locate.VolumeDriver(c.pv) == locate.NoDriver {
		// Nothing waits for this copy, so that command has instructions only during a delete delay.
		step += ". If it has none, keep the data with " + hint.Command(remedy.Retain(c.pv.Name))
	}
	return step
}

// retainStep is for a Terminating copy. A volume that was bound to it would soon be released again.
func (c copiedClaim) retainStep() string {
	return "To keep the data, first run " + hint.Command(remedy.Retain(c.pv.Name))
}

func (c copiedClaim) undeleteStep() string {
	return "If you need the data, first run " + hint.Command(remedy.UndeleteVolumes(c.pv.Name))
}

// bindStep is for a Released volume with the reclaim policy Retain.
func (c copiedClaim) bindStep() string {
	var cautions string
	if rebind.DeletionBegun(c.pv) || SentSinceRelease(c.pv) {
		cautions += "The driver may have been asked to delete the volume before it got Retain, so check its files. "
	}
	if rebind.RestoredByVelero(c.claim) {
		cautions += "A file restore into this PVC would overwrite the data. "
	}

	// Any tenant can name any volume, so the administrator has to decide whose data it is.
	return cautions + "If this PVC is allowed to have the data, bind the two with " +
		hint.Command(remedy.Bind(c.pv, c.claim))
}

// adviceBesideOriginal returns the remedy for a copy on which no data depends, or "".
func (c copiedClaim) adviceBesideOriginal() string {
	ref := c.pv.Spec.ClaimRef
	wasRescued := ref.UID == "" && metav1.HasAnnotation(c.pv.ObjectMeta, wellknown.AnnUndeleted)
	if wasRescued && c.isInNamespaceOfOriginal() {
		// After a rename, no PVC with the old name is going to come for the volume.
		asClaim := remedy.Rescue{Namespace: ref.Namespace}.AsClaim(c.pv.Name, c.claim.Name)
		return "To give its data to this PVC instead, run " + hint.Command(asClaim)
	}
	if c.claim.Status.Phase != corev1.ClaimLost {
		return ""
	}

	advice := "If this PVC is a copy of that one, " + copiedClaimAdvice + " and spec.volumeName, " +
		"and then gets a new, empty volume. Deleting the copy does not affect that volume"
	if c.pv.Status.Phase == corev1.VolumeBound {
		// A user who tries to rename a PVC by copying it would delete the original next.
		advice += ", as long as that PVC is not deleted"
	}
	return advice
}

func (c copiedClaim) isDeleted() bool {
	return c.claim.DeletionTimestamp != nil
}

func (c copiedClaim) isInNamespaceOfOriginal() bool {
	return c.pv.Spec.ClaimRef.Namespace == c.claim.Namespace
}

func (c copiedClaim) hasNameOfOriginal() bool {
	return deleteguard.ClaimOf(c.pv) == KeyOf(c.claim)
}

// isDataRetained reports whether the data stays even if both PVCs go. Some drivers, and the host of
// a virtual cluster, can erase it in spite of the reclaim policy Retain.
func (c copiedClaim) isDataRetained() bool {
	return deleteguard.Retains(c.pv) && retention.RepairHazard(c.pv, nil) == "" && !retention.IsStandIn(c.pv)
}

// conditionalWarning is for a PVC that names a volume, if the command cannot see whether that is the
// volume of a deleted PVC.
func conditionalWarning(claim *corev1.PersistentVolumeClaim) string {
	return "If the volume is that of a deleted PVC, removing this PVC can erase the data. " +
		"So first ask an administrator to run " + hint.Plugin("explain -n %s %s", claim.Namespace, claim.Name)
}
