package rebind

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/resourceversion"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// PassedOver is a volume that a recreated claim does not get, although it belonged to an earlier
// claim with the same name.
type PassedOver struct {
	PVWithDelay
	Reason Reason
}

// Reason is why a volume is passed over.
type Reason int

const (
	// candidate means that there is no reason against the volume, so the claim may get it.
	candidate Reason = iota
	// Unprotected means that neither Retain nor a delete delay keeps the volume after its release.
	Unprotected
	// TooLate means that the claim was created after the end of the delete delay. It is also used
	// if the deletion has begun and the claim would not have taken the volume anyway.
	TooLate
	// VolumeOptsOut means that the volume's rebind annotation is Never.
	VolumeOptsOut
	// ClaimOptsOut means that the claim's rebind annotation is Never. The annotation must be copied
	// to the volume, or the next claim would find two volumes.
	ClaimOptsOut
	// HasOwnVolume means that the claim needs a volume of its own, for example because it is
	// ephemeral or has a selector. The user gets no warning about the earlier volume.
	HasOwnVolume
	// BeingDeleted means that DeleteVolume may have been called, or that the PV is being deleted.
	BeingDeleted
	// OlderThanNamespace means that the namespace was recreated, and may belong to another tenant.
	OlderThanNamespace
	// FilledElsewhere means that the claim is a clone, or is being restored or imported.
	FilledElsewhere
	// BoundElsewhere means that Kubernetes has bound the claim to another volume. Only Missed uses it.
	BoundElsewhere
)

// reasonAgainst returns why the claim does not get v, the volume of an earlier claim with its name.
// It returns candidate if the claim may get v.
func (f BindingFacts) reasonAgainst(v PVWithDelay) Reason {
	pv := v.PV
	wantsEarlierVolume := !optsOut(f.Claim.Annotations) && !needsOwnVolume(f.Claim) && !isFilledElsewhere(f.Claim)
	ofEarlierTenant := !f.passesNamespaceCheck(v) && !f.changedInThisNamespace(v)

	// The first matching case wins. The order matters, because only some reasons cause a warning
	// (see Unexpected), and only ClaimOptsOut causes a patch of the volume.
	switch {
	case Excluded(pv):
		return VolumeOptsOut
	case !v.isRetained() && v.Delay.Duration == 0 && v.Delay.Err == nil && !DeletionBegun(pv):
		// The volume has neither Retain nor a delay. An invalid delay counts as a delay, because it
		// keeps the volume until the value is corrected.
		return Unprotected
	case wantsEarlierVolume && DeletionBegun(pv):
		return BeingDeleted
	case DeletionBegun(pv), !v.isRetained() && !f.claimPrecedesDeadline(v):
		// The volume is being deleted, or its delay had ended before the claim was created.
		return TooLate
	case wantsEarlierVolume && ofEarlierTenant:
		return OlderThanNamespace
	case ofEarlierTenant && optsOut(f.Claim.Annotations):
		// The user does not expect this volume, and the claim's opt-out must not be copied to what
		// may be another tenant's volume.
		return HasOwnVolume
	case optsOut(f.Claim.Annotations):
		return ClaimOptsOut
	case wantsEarlierVolume && pv.DeletionTimestamp != nil:
		return BeingDeleted
	case needsOwnVolume(f.Claim), pv.DeletionTimestamp != nil:
		// The claim doesn't want an earlier volume, so it isn't warned of a PV that is being deleted.
		return HasOwnVolume
	case !wantsEarlierVolume:
		return FilledElsewhere
	}
	return candidate
}

// passesNamespaceCheck reports whether the volume is not older than the claim's namespace. An older
// volume may belong to an earlier tenant. If the class doesn't ask for this check, all volumes pass.
func (f BindingFacts) passesNamespaceCheck(v PVWithDelay) bool {
	return !ChecksNamespace(f.Class) || !v.PV.CreationTimestamp.Time.Before(f.NamespaceCreated)
}

// changedInThisNamespace reports whether the volume was bound or released since the namespace was
// created, as happens when the volume is restored manually. Timestamps have whole seconds, and a
// tie counts as a change. At worst, the claim then waits needlessly, which loses no data.
func (f BindingFacts) changedInThisNamespace(v PVWithDelay) bool {
	return !v.phaseChangedAt().Before(f.NamespaceCreated)
}

// claimPrecedesDeadline reports whether the claim was created before the end of the volume's delete
// delay. It does not matter when the sidecar first sees the claim.
func (f BindingFacts) claimPrecedesDeadline(v PVWithDelay) bool {
	delayHasBegun := v.PV.Status.Phase == corev1.VolumeReleased
	return !delayHasBegun || v.Delay.Holds(f.Claim.CreationTimestamp.Time)
}

// compareRelease orders volumes by the time of their release. A volume that is not yet released is
// last.
func compareRelease(a, b PVWithDelay) int {
	aAwaits := awaitsRelease(a.PV)
	bAwaits := awaitsRelease(b.PV)
	switch {
	case aAwaits && !bAwaits:
		return 1
	case bAwaits && !aAwaits:
		return -1
	case a.phaseChangedAt().Equal(b.phaseChangedAt()):
		// Timestamps have whole seconds. The release is usually the last write to a volume, so the
		// resource versions break the tie.
		versionOrder, _ := resourceversion.CompareResourceVersion(a.PV.ResourceVersion, b.PV.ResourceVersion)
		return cmp.Or(versionOrder, a.PV.CreationTimestamp.Compare(b.PV.CreationTimestamp.Time))
	}
	return a.phaseChangedAt().Compare(b.phaseChangedAt())
}

// mayBeLatest returns the one or two volumes that may have the latest data. The first is the volume
// that was released last. The second is the volume of the most recent claim, if that differs. The
// two can differ when claims follow each other quickly, because kube-controller-manager can then
// miss a deletion and release an older volume later.
func mayBeLatest(volumes []PVWithDelay) []PVWithDelay {
	if len(volumes) == 0 {
		return nil
	}

	releasedLast := slices.MaxFunc(volumes, compareRelease)
	boundLast := releasedLast
	for _, v := range volumes {
		// The resource version in claimRef shows which claim was the most recent. It is only a
		// hint, because the caches drop it, and a manual patch may omit it or leave it outdated.
		order, err := resourceversion.CompareResourceVersion(
			v.PV.Spec.ClaimRef.ResourceVersion, boundLast.PV.Spec.ClaimRef.ResourceVersion)
		if err == nil && order > 0 {
			boundLast = v
		}
	}

	if boundLast.PV == releasedLast.PV {
		return []PVWithDelay{releasedLast}
	}
	return []PVWithDelay{releasedLast, boundLast}
}

// Unexpected returns the volumes that the user may have expected to get, and must be warned about.
func Unexpected(volumes []PassedOver) (unexpected []PassedOver) {
	var filledElsewhere []PVWithDelay
	for _, v := range volumes {
		switch v.Reason {
		case BeingDeleted, OlderThanNamespace, BoundElsewhere:
			unexpected = append(unexpected, v)
		case FilledElsewhere:
			filledElsewhere = append(filledElsewhere, v.PVWithDelay)
		case candidate, Unprotected, TooLate, VolumeOptsOut, ClaimOptsOut, HasOwnVolume:
			// These are ordinary outcomes, which need no warning.
		}
	}

	// An hourly backup that recreates its claim leaves dozens of volumes, so warn only about the
	// latest.
	for _, v := range mayBeLatest(filledElsewhere) {
		unexpected = append(unexpected, PassedOver{PVWithDelay: v, Reason: FilledElsewhere})
	}
	return unexpected
}

// Missed returns the earlier volumes that a claim must be warned about, now that it is Bound to the
// PersistentVolume boundTo. facts.Claim is the last version of the claim before it was Bound.
// rebound says whether boundTo is the volume of an earlier claim.
func Missed(facts BindingFacts, boundTo string, rebound bool) []PassedOver {
	if !Applies(facts.Settings, facts.Class) {
		return nil
	}

	// Ignore volumeName. Kubernetes sets it too, so it no longer shows what the user asked for.
	unboundClaim := *facts.Claim
	unboundClaim.Spec.VolumeName = ""
	facts.Claim = &unboundClaim

	var missed []PassedOver
	for _, v := range facts.namesakes() {
		if v.PV.Name == boundTo || facts.hasNoEarlierData(v.PV) {
			continue
		}
		switch reason := facts.reasonAgainst(v); {
		case reason == candidate:
			missed = append(missed, PassedOver{PVWithDelay: v, Reason: BoundElsewhere})
		case reason == FilledElsewhere, !rebound:
			// If the claim was rebound, it has its data back, and only FilledElsewhere is still
			// reported.
			missed = append(missed, PassedOver{PVWithDelay: v, Reason: reason})
		}
	}
	return Unexpected(missed)
}

// hasNoEarlierData reports whether pv holds no data of an earlier claim, because pv was created for
// this claim, or because Kubernetes reserved it for this claim without the sidecar.
func (f BindingFacts) hasNoEarlierData(pv *corev1.PersistentVolume) bool {
	reservedByKubernetes := pv.Spec.ClaimRef.UID == f.Claim.UID &&
		metav1.HasAnnotation(pv.ObjectMeta, storagehelpers.AnnBoundByController)
	return reservedByKubernetes || volume.NamedAfter(pv.Name, f.Claim.UID)
}
