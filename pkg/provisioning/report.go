package provisioning

import (
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
)

// ReportReason is why an administrator should look for a volume. The values are labels of metrics, and API.
type ReportReason string

// The reasons.
const (
	// ReportReplaced: another request has replaced one that had no final answer.
	ReportReplaced ReportReason = "replaced"
	// ReportFailed: an orphaned operation has ended with a final error, or its volume can get no PersistentVolume.
	ReportFailed ReportReason = "failed"
	// ReportExpired: an operation was orphaned or has waited for too long, or too many are orphaned.
	ReportExpired ReportReason = "expired"
	// ReportUnattended: the volume of an unattended operation is kept.
	ReportUnattended ReportReason = "unattended"
	// ReportUnrecorded: the process has stopped with an open operation that no Lease has.
	ReportUnrecorded ReportReason = "unrecorded"
)

// ErrUnattended is why an unattended operation does not delete a volume.
var ErrUnattended = errors.New("another provisioner may have served the claim meanwhile, so the volume may hold data")

// LookFor returns the report for an operation that ends although its volume may exist.
func (m Machine) LookFor(plan *Plan, reason ReportReason, cause string) Report {
	return Report{Plan: plan, Reason: reason, Event: Event{
		Type: corev1.EventTypeWarning, Reason: "ProvisioningFailed", FromProvisioner: true,
		Message: fmt.Sprintf(
			"Driver %s may have a volume %q without a PersistentVolume. Look for it in the storage system and delete it there if it is not used. Its operation has ended: %s",
			m.Driver, plan.VolumeName(), cause),
	}}
}

func (m Machine) reportReplaced(plan *Plan) Report {
	return Report{Plan: plan, Reason: ReportReplaced, Event: Event{
		Type: corev1.EventTypeWarning, Reason: "ProvisioningFailed", Secondary: true, FromProvisioner: true,
		Message: fmt.Sprintf(
			"The request for volume %q has changed after a call without a final answer. The volume may have the earlier parameters, or driver %s may have a second one without a PersistentVolume. Look for it in the storage system",
			plan.VolumeName(), m.Driver),
	}}
}

func (m Machine) reportRetained(plan *Plan) Report {
	return Report{Plan: plan, Reason: ReportUnattended, Event: Event{
		Type: corev1.EventTypeWarning, Reason: "ProvisioningFailed", FromProvisioner: true,
		Message: fmt.Sprintf(
			"PersistentVolume %s of driver %s is saved with the reclaim policy Retain: another provisioner may have served its claim meanwhile, so the volume may hold data. To delete the volume, set spec.persistentVolumeReclaimPolicy to Delete",
			plan.VolumeName(), m.Driver),
	}}
}

// eventEarlierVolume is for AlreadyExists after a replaced request.
func eventEarlierVolume(err error) Event {
	return Event{Type: corev1.EventTypeWarning, Reason: "ProvisioningFailed", Message: fmt.Sprintf(
		"The volume exists from an earlier request with other parameters. Restore the StorageClass as it was, or create the claim again: %v", err)}
}
