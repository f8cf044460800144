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

// This file says why a claim does not get a volume, and which of those its user must hear of.

// PassedOver is a volume that a claim does not get.
type PassedOver struct {
	Volume
	Reason Reason
}

// Reason is why a volume is passed over.
type Reason int

// The reasons.
const (
	// candidate is no reason: the claim may get the volume.
	candidate Reason = iota
	// Unprotected: the volume has neither Retain nor a delete delay.
	Unprotected
	// TooLate: the claim was created after the end of the delay.
	TooLate
	// VolumeOptsOut and ClaimOptsOut: that object has the value Never. With the latter, the volume must get it too, or the
	// next claim would find two volumes.
	VolumeOptsOut
	ClaimOptsOut
	// HasOwnVolume: the claim is of a kind that never gets an earlier volume.
	HasOwnVolume
	// BeingDeleted: DeleteVolume may have been called, or the PersistentVolume is being deleted.
	BeingDeleted
	// OlderThanNamespace: another tenant may have the name of the namespace now.
	OlderThanNamespace
	// FilledElsewhere: the claim is a clone, or is being restored or imported.
	FilledElsewhere
	// BoundElsewhere: Kubernetes has bound the claim to another volume. Only Missed returns it.
	BoundElsewhere
)

// reasonAgainst returns why the claim does not get the volume of an earlier claim of its name.
func (f Facts) reasonAgainst(v Volume) Reason {
	pv := v.PV
	wanted := !optsOut(f.Claim.Annotations) && !needsOwnVolume(f.Claim) && !isFilledElsewhere(f.Claim)
	ofEarlierTenant := !f.isOfThisTenant(v) && !f.changedInThisNamespace(v)
	switch {
	case Excluded(pv):
		return VolumeOptsOut
	case !v.isRetained() && v.Delay.Duration == 0 && v.Delay.Err == nil && !DeletionBegun(pv):
		return Unprotected
	case wanted && DeletionBegun(pv):
		return BeingDeleted
	case DeletionBegun(pv), !v.isRetained() && !f.cameInTime(v):
		return TooLate
	case wanted && ofEarlierTenant:
		return OlderThanNamespace
	case ofEarlierTenant && optsOut(f.Claim.Annotations):
		return HasOwnVolume // Nobody misses it, and this claim has no say about it.
	case optsOut(f.Claim.Annotations):
		return ClaimOptsOut
	case wanted && pv.DeletionTimestamp != nil:
		return BeingDeleted
	case needsOwnVolume(f.Claim), pv.DeletionTimestamp != nil:
		return HasOwnVolume
	case !wanted:
		return FilledElsewhere
	}
	return candidate
}

// isOfThisTenant reports whether the volume is not older than the namespace, or the class does not ask.
func (f Facts) isOfThisTenant(v Volume) bool {
	return !ChecksNamespace(f.Class) || !v.PV.CreationTimestamp.Time.Before(f.NamespaceCreated)
}

// changedInThisNamespace reports whether the volume was bound or released since the namespace was created, as after an
// undo by hand. Timestamps have whole seconds, and a tie counts, because a needless wait loses no data.
func (f Facts) changedInThisNamespace(v Volume) bool {
	return !v.phaseChanged().Before(f.NamespaceCreated)
}

// cameInTime reports whether the claim was created before the end of the volume's delay. When the sidecar gets to see
// the claim does not matter.
func (f Facts) cameInTime(v Volume) bool {
	delayHasBegun := v.PV.Status.Phase == corev1.VolumeReleased
	return !delayHasBegun || v.Delay.Holds(f.Claim.CreationTimestamp.Time)
}

// compareRelease orders volumes by the time of their release. One that is about to be released comes last.
func compareRelease(a, b Volume) int {
	aAwaits := awaitsRelease(a.PV)
	bAwaits := awaitsRelease(b.PV)
	switch {
	case aAwaits && !bAwaits:
		return 1
	case bAwaits && !aAwaits:
		return -1
	case a.phaseChanged().Equal(b.phaseChanged()):
		// Timestamps have whole seconds. The release is usually the last write, so the resource versions tell its order.
		written, _ := resourceversion.CompareResourceVersion(a.PV.ResourceVersion, b.PV.ResourceVersion)
		return cmp.Or(written, a.PV.CreationTimestamp.Compare(b.PV.CreationTimestamp.Time))
	}
	return a.phaseChanged().Compare(b.phaseChanged())
}

// mayBeLatest returns the volume that was released last, and then that of the last claim if it is another one. When
// claims follow each other quickly, kube-controller-manager can miss a deletion and release an older volume later.
func mayBeLatest(volumes []Volume) []Volume {
	if len(volumes) == 0 {
		return nil
	}
	releasedLast := slices.MaxFunc(volumes, compareRelease)
	boundLast := releasedLast
	for _, v := range volumes {
		// The caches drop this version, and a patch by hand may leave it out or outdated, so it cannot decide alone.
		order, err := resourceversion.CompareResourceVersion(v.PV.Spec.ClaimRef.ResourceVersion, boundLast.PV.Spec.ClaimRef.ResourceVersion)
		if err == nil && order > 0 {
			boundLast = v
		}
	}
	if boundLast.PV == releasedLast.PV {
		return []Volume{releasedLast}
	}
	return []Volume{releasedLast, boundLast}
}

// Unexpected returns the volumes that the user may count on, and so must be warned of.
func Unexpected(volumes []PassedOver) (unexpected []PassedOver) {
	var replaced []Volume
	for _, v := range volumes {
		switch v.Reason {
		case BeingDeleted, OlderThanNamespace, BoundElsewhere:
			unexpected = append(unexpected, v)
		case FilledElsewhere:
			replaced = append(replaced, v.Volume)
		case candidate, Unprotected, TooLate, VolumeOptsOut, ClaimOptsOut, HasOwnVolume:
		}
	}
	for _, v := range mayBeLatest(replaced) { // Hourly backups leave dozens.
		unexpected = append(unexpected, PassedOver{Volume: v, Reason: FilledElsewhere})
	}
	return unexpected
}

// Missed returns the volumes that a claim must be warned of, now that it is Bound to the PersistentVolume with that name.
// f.Claim is its last version before that. rebound reports that it has got an earlier volume.
func Missed(f Facts, boundTo string, rebound bool) []PassedOver {
	if !Applies(f.Settings, f.Class) {
		return nil
	}
	// Kubernetes writes volumeName too, so that no longer shows what the user has asked for.
	pending := *f.Claim
	pending.Spec.VolumeName = ""
	f.Claim = &pending

	var missed []PassedOver
	for _, v := range f.namesakes() {
		if v.PV.Name == boundTo || f.isUnused(v.PV) {
			continue
		}
		switch reason := f.reasonAgainst(v); {
		case reason == candidate:
			missed = append(missed, PassedOver{Volume: v, Reason: BoundElsewhere})
		case reason == FilledElsewhere, !rebound: // A claim that has its data back does not miss what it could not get.
			missed = append(missed, PassedOver{Volume: v, Reason: reason})
		}
	}
	return Unexpected(missed)
}

// isUnused reports whether pv has no earlier data: it was created for this claim, or only Kubernetes has reserved it.
func (f Facts) isUnused(pv *corev1.PersistentVolume) bool {
	reservedByKubernetes := pv.Spec.ClaimRef.UID == f.Claim.UID && metav1.HasAnnotation(pv.ObjectMeta, storagehelpers.AnnBoundByController)
	return reservedByKubernetes || volume.NamedAfter(pv.Name, f.Claim.UID)
}
