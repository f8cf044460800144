package rebind

import (
	"fmt"
	"slices"
	"time"

	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

// KeepsVolumes reports whether this driver serves the class, which may be nil, and the class either
// gives recreated claims their earlier volumes (rebinding) or postpones deletions (a delete delay).
func KeepsVolumes(s provisioning.Settings, class *storagev1.StorageClass) bool {
	if class == nil || !s.Serves(class.Provisioner) {
		return false
	}

	hasDelay := s.DeleteDelay > 0
	if value, annotated := delay.OfClass(class); annotated {
		duration, err := delay.Parse(value)
		hasDelay = duration > 0 || err != nil // An invalid delay keeps the volumes too.
	}
	return hasDelay || Enabled(class)
}

// Kept returns the volumes of earlier claims with this name that still have their data, now that the
// claim is bound to the PersistentVolume boundTo. It is for a class that has a delete delay but does
// not rebind. A reserved volume comes first if there is one. If not, the latest release comes first.
func Kept(facts BindingFacts, boundTo string, now time.Time) []PVWithDelay {
	// Temporary and ephemeral claims are not told about earlier volumes.
	if _, isTemporary := delay.ForNewVolume(facts.Claim, facts.Class)[wellknown.AnnTemporary]; isTemporary ||
		isEphemeral(facts.Claim) {
		return nil
	}

	kept := slices.DeleteFunc(facts.namesakes(), func(v PVWithDelay) bool {
		return v.PV.Name == boundTo || facts.hasNoEarlierData(v.PV) || !v.isKept(now)
	})
	slices.SortStableFunc(kept, func(a, b PVWithDelay) int { return compareRelease(b, a) })
	if i := slices.IndexFunc(kept, PVWithDelay.IsReserved); i > 0 {
		kept[0], kept[i] = kept[i], kept[0]
	}
	return kept
}

// isKept reports whether the volume is still protected by Retain, a reservation or its delay.
func (v PVWithDelay) isKept(now time.Time) bool {
	if v.PV.DeletionTimestamp != nil || DeletionBegun(v.PV) {
		return false
	}
	delayHasNotBegun := awaitsRelease(v.PV) && v.Delay.Duration > 0
	return !v.expires() || delayHasNotBegun || v.Delay.Holds(now)
}

// IsReserved reports whether claimRef has no UID, so that the volume waits for any claim of that name.
func (v PVWithDelay) IsReserved() bool { return v.PV.Spec.ClaimRef.UID == "" }

// KeptAdvice says how long the first volume from Kept stays, and how to get its data. The message
// doesn't call that data the latest. After an undelete, the kept volume has only what the
// application wrote between the deletion and the undelete.
func KeptAdvice(kept []PVWithDelay) string {
	advice := kept[0].lifetime()
	if len(kept) > 1 {
		advice += fmt.Sprintf(". In total, %d earlier volumes of this name are left", len(kept))
	}
	return advice + ". If you need its data, an administrator can run: " +
		hint.Command(remedy.UndeleteVolumes(kept[0].PV.Name))
}
