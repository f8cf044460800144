package waits

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

// This file explains a PVC that is not bound to the PersistentVolume that it names, or is Lost.

const (
	reasonNotBound = "NotBound"
	reasonLost     = "Lost"
)

// controllerManagerAdvice ends a cause if kube-controller-manager doesn't act. It records no event
// when its updates are rejected, so only its log can tell.
const controllerManagerAdvice = ". If that lasts, read the log of kube-controller-manager: " +
	"an admission webhook or policy may be rejecting its updates"

// copiedClaimAdvice is the remedy for a PVC that was created from the manifest of a bound PVC.
const copiedClaimAdvice = "it stays Lost until it is recreated without the annotation " +
	storagehelpers.AnnBindCompleted

// waitForBinding returns why a PVC is not bound to the PersistentVolume that its spec.volumeName
// names. pv is nil if that PersistentVolume does not exist. IsCopy must be false for the two.
func (c *Cluster) waitForBinding(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) Wait {
	if pv == nil {
		return c.waitForMissingPV(claim)
	}

	pvName := claim.Spec.VolumeName
	isLost := claim.Status.Phase == corev1.ClaimLost
	switch ref := pv.Spec.ClaimRef; {
	case !isLost && ref == nil && len(specMismatches(claim, pv)) > 0:
		return newWaitf(Blocked, reasonNotBound,
			"PersistentVolume %s, which spec.volumeName names, does not fit: %s",
			pvName, joinClauses(specMismatches(claim, pv)...))
	case isLost && ref != nil && ref.UID == "":
		return newWaitf(Blocked, reasonNotBound,
			"it is Lost, and Kubernetes does not bind such a PVC to PersistentVolume %s, which is reserved "+
				"by name alone. To bind the two, run %s",
			pvName, hint.Command(remedy.UndeleteVolumes(pvName)))
	}
	return newWaitf(Transient, reasonNotBound,
		"kube-controller-manager has not bound it to PersistentVolume %s, which spec.volumeName names%s",
		pvName, controllerManagerAdvice)
}

// waitForMissingPV returns the wait of a PVC that names a PersistentVolume that does not exist.
func (c *Cluster) waitForMissingPV(claim *corev1.PersistentVolumeClaim) Wait {
	pvName := claim.Spec.VolumeName
	if claim.Status.Phase == corev1.ClaimLost {
		return newWaitf(Blocked, reasonLost,
			"its PersistentVolume %s was deleted: recreate it if the volume still exists, "+
				"as docs/troubleshooting.md#pvc-is-lost in the manual shows. "+
				"If the PVC is a copy from another cluster, %s and spec.volumeName",
			pvName, copiedClaimAdvice)
	}
	if claim.Annotations[storagehelpers.AnnBoundByController] != "" {
		// The controller has chosen this PersistentVolume, so it was created after the list was read.
		return newWaitf(Transient, reasonNotBound,
			"kube-controller-manager is binding it to PersistentVolume %s, which cannot be found", pvName)
	}

	cause := fmt.Sprintf("PersistentVolume %s, which spec.volumeName names, does not exist, "+
		"and no volume is provisioned for such a PVC: "+
		"create the PersistentVolume, or recreate the PVC without volumeName", pvName)
	return newWait(Blocked, reasonNotBound, joinClauses(cause, c.suggestPVs(pvName)))
}

// waitWithUnreadablePV returns the wait of a PVC that names a PersistentVolume that cannot be read.
func (f ClaimFacts) waitWithUnreadablePV() Wait {
	pvName := f.Claim.Spec.VolumeName
	state := "it is not bound to PersistentVolume " + pvName + ", which spec.volumeName names"
	if f.Claim.Status.Phase == corev1.ClaimLost {
		state = "it has lost PersistentVolume " + pvName + ", whose data may still exist"
	}
	w := newWait(Unknown, ReasonUnknown, state+": "+Unreadable("read PersistentVolumes", f.PVErr))
	return w.withAdviceOnData(conditionalWarning(f.Claim))
}

// waitWithoutVolumeName returns the wait of a PVC that is Lost although it has never been bound. The
// remedy involves deleting the PVC, so the cause also says what that does to the data, if known.
func (f ClaimFacts) waitWithoutVolumeName() Wait {
	cause := "it is marked as bound but names no volume, like a copy of another PVC: " + copiedClaimAdvice
	switch {
	case f.PV != nil:
		cause += ". Deleting it releases PersistentVolume " + f.PV.Name + ", which was created for it: " +
			describeRelease(f.PV)
	case f.PVErr == nil:
		cause += ". No volume was created for it, so deleting it erases no data"
	}
	return newWait(Blocked, reasonLost, cause)
}

// isReservedForOther reports whether the claimRef of pv refers to a PVC other than claim, which may
// be an earlier PVC of the same name.
func isReservedForOther(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) bool {
	ref := pv.Spec.ClaimRef
	if ref == nil {
		return false
	}
	hasOtherUID := ref.UID != "" && ref.UID != claim.UID
	return ref.Namespace != claim.Namespace || ref.Name != claim.Name || hasOtherUID
}

// isReservedFor reports whether the claimRef of pv refers to the PVC.
func isReservedFor(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) bool {
	return pv.Spec.ClaimRef != nil && !isReservedForOther(pv, claim)
}
