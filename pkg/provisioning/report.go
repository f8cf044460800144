package provisioning

import (
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// ReportReason says why an administrator is asked to look for a volume in the storage system. The
// values are metric labels, so they are part of the API. Most are about an operation, which consists
// of all CreateVolume calls for one claim, and is "orphaned" if the claim no longer needs the volume.
type ReportReason string

const (
	// ReportReplaced means that a request was replaced by a different one, after a call that got no
	// response or whose PersistentVolume could not be saved.
	ReportReplaced ReportReason = "replaced"
	// ReportFailed means that an orphaned operation has ended with a final error, or that its
	// volume cannot get a PersistentVolume.
	ReportFailed ReportReason = "failed"
	// ReportExpired means that an operation was given up. It was orphaned or waited for a node for
	// too long, its class has changed, or too many operations are orphaned.
	ReportExpired ReportReason = "expired"
	// ReportUnattended means that a volume is kept, as its claim may have been served unnoticed.
	ReportUnattended ReportReason = "unattended"
	// ReportUnrecorded means that the process stopped with an orphaned operation that no Lease records.
	ReportUnrecorded ReportReason = "unrecorded"
	// ReportRetained means that the PersistentVolume of an orphaned operation stays, because its
	// class has the reclaim policy Retain.
	ReportRetained ReportReason = "retained"
	// ReportShared means that a volume is kept without a PersistentVolume, because it may have the
	// directory or the data of another claim, or may be older than its request.
	ReportShared ReportReason = "shared"
	// ReportKept means that a volume was kept for one of two reasons. Either its PersistentVolume
	// was deleted while it had no claim or lacked the sidecar's finalizer, or the volume is
	// unusable and its class specifies Retain.
	ReportKept ReportReason = "kept"
	// ReportNoSecret means that DeleteVolume has succeeded without the volume's Secret. Some
	// drivers then delete nothing.
	ReportNoSecret ReportReason = "no_secret"
)

// ErrUnattended explains why the volume of an operation with Progress.Unattended is kept.
var ErrUnattended = errors.New("another provisioner may have served the PVC meanwhile, so the volume may hold data")

// LookFor returns the report that asks the administrator to look for the plan's volume. It is for an
// operation that ends although its volume may exist.
func (m Machine) LookFor(plan *Plan, reason ReportReason, cause string) Report {
	advice := "Look for it in the storage system and delete it there unless a PersistentVolume has it or somebody needs its data. " +
		"If the operation's Lease was restored from a backup, the volume may belong to another cluster"
	if reason == ReportShared {
		advice = adviceToKeep
	}

	return Report{
		Plan:   plan,
		Reason: sharedReasonOr(plan, reason),
		Event: Event{
			Type:            corev1.EventTypeWarning,
			Reason:          wellknown.EventProvisioningFailed,
			FromProvisioner: true,
			Message: fmt.Sprintf(
				"Driver %s may have a volume %q without a PersistentVolume. %s. Its operation has ended: %s",
				m.Driver, plan.VolumeName(), sharedWarningOr(plan, advice), cause),
		},
	}
}

// sharedReasonOr returns ReportShared if the request can select existing storage, and usual in all
// other cases. No PersistentVolume seems to use such storage, because another claim can get it under
// another handle. So the runbook for the usual reason would tell the administrator to delete it.
func sharedReasonOr(plan *Plan, usual ReportReason) ReportReason {
	if ReusingParameter(plan.Request.GetParameters()) != "" {
		return ReportShared
	}
	return usual
}

const (
	adviceToDelete = "To delete the volume with its data, set spec.persistentVolumeReclaimPolicy to Delete"
	adviceToKeep   = "Look for it in the storage system, but note that it may hold data that never belonged to this PVC"
)

// adviceForRetained returns the advice for an orphaned volume that is saved with Retain.
func adviceForRetained(plan *Plan, handle string) string {
	if MayBeOlder(plan.Request, handle) {
		return sharedWarningOr(plan, adviceToKeep)
	}
	return sharedWarningOr(plan, adviceToDelete)
}

// sharedWarningOr returns a warning if deleting the plan's volume could erase older data or that
// of other claims, such as a whole storage container. In all other cases, it returns the usual advice.
func sharedWarningOr(plan *Plan, usual string) string {
	if directory.ReusesAccessPoint(plan.Request.GetParameters()) {
		return "Look for it in the storage system, but note that its access point may belong to another cluster"
	}
	if importsVolume(plan.Request.GetParameters()) {
		return "Look for it in the storage system, but note that it may be the existing volume that its StorageClass imports"
	}
	if shared := directory.OfRequest(plan.Request.GetParameters()); shared.Known {
		return fmt.Sprintf(
			"Look for it in the storage system, but note that other PVCs can have their data in its directory, %q",
			shared)
	}
	return usual
}

func (m Machine) reportReplaced(plan *Plan) Report {
	return Report{
		Plan:   plan,
		Reason: ReportReplaced,
		Event: Event{
			Type:            corev1.EventTypeWarning,
			Reason:          wellknown.EventProvisioningFailed,
			Secondary:       true,
			FromProvisioner: true,
			Message: fmt.Sprintf(
				"The request for volume %q has changed after a call that got no response or whose PersistentVolume was rejected. "+
					"The volume may have the earlier parameters, "+
					"or driver %s may have a second one without a PersistentVolume. Look for it in the storage system",
				plan.VolumeName(), m.Driver),
		},
	}
}

func (m Machine) reportSavedWithRetain(plan *Plan, handle string, cause error) Report {
	return Report{
		Plan:   plan,
		Reason: ReportUnattended,
		Event: Event{
			Type:            corev1.EventTypeWarning,
			Reason:          wellknown.EventProvisioningFailed,
			FromProvisioner: true,
			Message: fmt.Sprintf(
				"PersistentVolume %s of driver %s is saved with the reclaim policy Retain: %v. %s",
				plan.VolumeName(), m.Driver, cause, adviceForRetained(plan, handle)),
		},
	}
}

func (m Machine) reportRetained(plan *Plan, handle string) Report {
	return Report{
		Plan:   plan,
		Reason: ReportRetained,
		Event: Event{
			Type:            corev1.EventTypeWarning,
			Reason:          wellknown.EventProvisioningFailed,
			FromProvisioner: true,
			Message: fmt.Sprintf(
				"PersistentVolume %s of driver %s was finished after its PVC no longer needed it. It stays, because its StorageClass specifies Retain. %s",
				plan.VolumeName(), m.Driver, adviceForRetained(plan, handle)),
		},
	}
}

func (m Machine) reportTooSmall(plan *Plan, cause error) Report {
	return Report{
		Plan:   plan,
		Reason: sharedReasonOr(plan, ReportKept),
		Event: Event{
			Type:            corev1.EventTypeWarning,
			Reason:          wellknown.EventProvisioningFailed,
			Secondary:       true,
			FromProvisioner: true,
			Message: fmt.Sprintf(
				"Driver %s has returned a volume for %q that is too small. It is kept without a PersistentVolume, "+
					"because its StorageClass specifies Retain and it may be an imported one. %s: %v",
				m.Driver, plan.VolumeName(),
				sharedWarningOr(plan, "Look for it in the storage system, and delete it only if nobody needs its data"),
				cause),
		},
	}
}

// eventEarlierVolume returns the Warning for a changed request that got AlreadyExists, because the
// driver has a volume from the earlier request. It says which change to undo.
func eventEarlierVolume(progress Progress, err error) Event {
	var changed, undo string
	switch {
	case progress.ClassReplaced && progress.TopologyReplaced:
		changed = "class and topology"
		undo = "Restore the StorageClass or VolumeAttributesClass as it was and add a node in the earlier topology"
	case progress.ClassReplaced:
		changed = "class"
		undo = "Restore the StorageClass or VolumeAttributesClass as it was"
	case progress.TopologyReplaced:
		changed = "topology"
		undo = "Schedule the PVC's pod on a node in the earlier topology"
	default:
		changed = "parameters"
		undo = "Restore the StorageClass, the flags and the metadata of the PVC as they were"
	}

	return Event{
		Type:   corev1.EventTypeWarning,
		Reason: wellknown.EventProvisioningFailed,
		Message: fmt.Sprintf(
			"The volume exists from an earlier request, before a change of its %s. %s, or recreate the PVC: %v",
			changed, undo, err),
	}
}
