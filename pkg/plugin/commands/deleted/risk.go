package deleted

import (
	"errors"
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/undo"
)

// This file says whether a volume's data is about to be erased, and whether a write can still save it.

// isEndangered reports whether only a pod keeps the volume from being erased, and Retain would
// still come in time.
func (s *clusterState) isEndangered(v *volume) bool {
	if deleteguard.Retains(v.pv) {
		return false
	}
	if v.deletedClaim != nil || v.isTerminatingButIntact() {
		return true
	}
	return v.awaitsDetach() && !v.safetyAt(s.now).covers(s.now)
}

// mayBeEndangered reports whether the volume would be urgent if it were attached, and the
// VolumeAttachments can't be read.
func (s *clusterState) mayBeEndangered(v *volume) bool {
	if v.mayBeTerminatingButIntact() {
		return true
	}
	return v.state == released && v.mayAwaitDetach() && !v.safetyAt(s.now).covers(s.now)
}

// awaitsDetach reports whether the volume has lost its claim, but its deletion can't have begun
// because it is still attached. With a rival sidecar, that is likely but not certain.
func (v *volume) awaitsDetach() bool {
	if !v.lacksClaim() || len(v.attachments) == 0 || v.deletionBegun() {
		return false
	}
	return v.isDetachCertainlyAwaited() || v.mayBeErasedByRival()
}

// mayBeErasedByRival reports whether csi-provisioner would wait for the volume's detach, but another
// sidecar might not. Any tenant can fake such a rival with a Lease, so it is no reason to withhold a
// rescue.
func (v *volume) mayBeErasedByRival() bool {
	return v.driver.serving.HasRival && v.driver.objects.Settings.OursPV(v.pv) && !v.isDetachCertainlyAwaited()
}

// rivalDoubt is why the data of a volume for which mayBeErasedByRival is true may be gone.
const rivalDoubt = "another sidecar may serve the driver too, and may not have waited until the volume was detached"

// isDetachCertainlyAwaited reports whether the volume isn't deleted while it is attached.
func (v *volume) isDetachCertainlyAwaited() bool {
	// csi-provisioner always waits for the detach. external-provisioner waits only if the driver
	// can publish volumes, which the attacher's finalizer shows.
	isDeletedByCSIProvisioner := v.driver.serving.IsOurs() && v.driver.objects.Settings.OursPV(v.pv)
	return isDeletedByCSIProvisioner || v.hasAttacherFinalizer()
}

func (v *volume) hasAttacherFinalizer() bool {
	return slices.ContainsFunc(v.pv.Finalizers, undo.IsAttacherFinalizer)
}

// isHiddenByShield reports whether the volume has lost its claim, and its shield keeps the sidecar
// from deleting it even if its PV is deleted.
func (v *volume) isHiddenByShield() bool {
	return v.lacksClaim() && v.driver.serving.Overlooks(v.pv) && !v.deletionBegun()
}

// mayAwaitDetach reports whether awaitsDetach is unknown, because the VolumeAttachments can't be
// read. It doesn't ask which program serves the driver, because a user who may not list attachments
// can rarely see that either.
func (v *volume) mayAwaitDetach() bool {
	isAttachmentUnknown := v.attachmentsErr != nil && len(v.attachments) == 0
	return isAttachmentUnknown && v.lacksClaim() && !v.deletionBegun() && !v.driver.notCSI
}

// isTerminatingButIntact reports whether the PV was deleted along with its claim, but that hasn't
// erased the data, because the deleted claim or an attachment still has the volume, or the shield hides it.
func (v *volume) isTerminatingButIntact() bool {
	if v.pv.DeletionTimestamp == nil {
		return false
	}
	return v.deletedClaim != nil || v.awaitsDetach() || v.isHiddenByShield()
}

// mayBeTerminatingButIntact reports whether isTerminatingButIntact is unknown, because the
// VolumeAttachments can't be read.
func (v *volume) mayBeTerminatingButIntact() bool {
	return v.pv.DeletionTimestamp != nil && v.deletedClaim == nil && v.mayAwaitDetach() && !v.isHiddenByShield()
}

var errAttachmentsUnknown = errors.New(
	"whether the volume can be saved is unknown, because its VolumeAttachments cannot be listed")

// unknownAttachmentsError returns the error for a volume for which mayBeTerminatingButIntact is true.
func (v *volume) unknownAttachmentsError() error {
	err := fmt.Errorf("PersistentVolume %s is being deleted, and %w: %w",
		v.pv.Name, errAttachmentsUnknown, v.attachmentsErr)
	if mayLackPermission(v.attachmentsErr) {
		return withAdministratorHint(err)
	}
	return fmt.Errorf("%w. Keep the pods running, and run the command again", err)
}

// vanishesWithRetain reports whether setting Retain would make the Terminating PV disappear. That
// happens if only the provisioner's finalizer is left, which the sidecar removes from a PV with Retain.
func (v *volume) vanishesWithRetain() bool {
	if !v.isTerminatingButIntact() || v.deletedClaim != nil {
		return false
	}

	// Without a claim, Kubernetes is about to remove its own finalizers.
	remaining := without(v.pv.Finalizers, func(name string) bool {
		return name == undo.FinalizerPVInUse || name == metav1.FinalizerDeleteDependents
	})
	return slices.Equal(remaining, []string{wellknown.FinalizerPV})
}

// mayBeGarbageCollected reports whether the PV is Terminating, and its driver has a garbage
// collector that may erase the volume if the PV gets Retain or is recreated.
func (v *volume) mayBeGarbageCollected() bool { return retention.MayBeCollected(v.pv, v.driver.pods) }

// isVirtual reports whether the PV of a virtual cluster only stands for a volume of the host
// cluster. The host erases that volume with the claim, whatever the PV's reclaim policy is.
func (v *volume) isVirtual() bool { return retention.IsStandIn(v.pv) }

// ignoresRetain reports whether Retain would not keep the data. The commands then neither set
// Retain nor promise that it helps.
func (v *volume) ignoresRetain() bool { return v.mayBeGarbageCollected() || v.isVirtual() }

// needsCopy reports whether the data of a deleted claim may be intact, but only copying the files
// can save it.
func (v *volume) needsCopy() bool {
	awaitsGarbageCollection := v.isTerminatingButIntact() && v.mayBeGarbageCollected()
	isDeletedVirtualVolume := v.lacksClaim() && v.isVirtual()
	return awaitsGarbageCollection || isDeletedVirtualVolume
}

// mustStayUnchanged reports whether a write to the PV could only do harm, or give a false sense of
// safety.
func (v *volume) mustStayUnchanged() bool { return v.mayBeGarbageCollected() || v.needsCopy() }

// repairHazard says why the Terminating PV must not be recreated under its claim, or returns "".
func (v *volume) repairHazard() string { return retention.RepairHazard(v.pv, v.driver.pods) }

// copyWarning returns the warning about a volume that needs a copy or has a repair hazard. It has
// no final period.
func (v *volume) copyWarning() string {
	subject := "PersistentVolume " + v.pv.Name + " of PVC " + v.claimKey.String()
	if hazard := v.repairHazard(); hazard != "" {
		return subject + " is being deleted. " + hazard
	}
	return subject + " cannot be rescued. " + retention.StandInWarning
}
