package operations

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// placeholderUID stands for the UID of the Lease in an encoded operation until a Lease is chosen.
// It is as long as a real UID.
const placeholderUID = types.UID("00000000-0000-0000-0000-000000000000")

// maxCreateDelay is the largest difference between renewTime and the creation time of a newly
// created Lease. A larger difference suggests that the Lease is a copy.
const maxCreateDelay = time.Minute

// labelExcludeFromBackup keeps a Lease out of Velero's backups, because restoring a backup over the
// existing Lease could revive a finished operation. The label isn't used to select Leases, because
// the Leases of earlier releases lack it.
const labelExcludeFromBackup = "velero.io/exclude-from-backup"

// content is what the annotations of a Lease say about a CreateVolume operation. The zero value is
// the content of a free Lease.
type content struct {
	// operation is the JSON of the operation, with placeholderUID as the UID of the Lease.
	operation string
	status    operationStatus
}

// operationStatus is the JSON in the annotation AnnOperationStatus. It is separate from the
// operation, so that older releases, which don't know the status, can still finish the operation.
type operationStatus struct {
	// Claim ties the status to its operation, because older releases leave the annotation behind
	// when they reuse the Lease.
	Claim       types.UID `json:"claimUID"`
	ClassDigest string    `json:"classDigest,omitempty"`
	provisioning.Progress
	// LeftBy is the last holder, if it released the Lease during a graceful shutdown.
	LeftBy string `json:"leftBy,omitempty"`
	// Versions are set only in the content of a request; see versions.go.
	Versions provisioning.Versions `json:"versions,omitzero"`
	Cleanup  Cleanup               `json:"cleanup,omitzero"`
}

func statusOf(op *Operation) operationStatus {
	return operationStatus{Claim: op.Claim.UID, ClassDigest: op.ClassDigest, Progress: op.Progress, Cleanup: op.Cleanup}
}

// readStatus returns the status of the claim's operation, or a default and false if there is none.
func readStatus(lease *coordinationv1.Lease, claim types.UID) (operationStatus, bool) {
	var found operationStatus
	text, annotated := lease.Annotations[wellknown.AnnOperationStatus]
	err := json.Unmarshal([]byte(text), &found)
	if err == nil && found.Claim == claim {
		return found, true
	}

	return operationStatus{
		Claim:       claim,
		RequestedAt: Record{Lease: lease}.Since(),
		// An unreadable status may have set Unattended, which forbids deleting the volume.
		Unattended: annotated && err != nil,
	}, false
}

// fill writes the content into the Lease object. This process becomes the holder, unless the
// content has no operation or the process is releasing it.
func (c *Config) fill(lease *coordinationv1.Lease, wanted content, acquired, now time.Time) error {
	if lease.Labels == nil {
		lease.Labels = map[string]string{}
	}
	maps.Copy(lease.Labels, c.Labels)
	maps.Copy(lease.Labels, c.names().labels())
	lease.Labels[labelExcludeFromBackup] = "true"

	lease.Spec.HolderIdentity = new("")
	lease.Spec.AcquireTime = &metav1.MicroTime{Time: acquired}
	lease.Spec.RenewTime = &metav1.MicroTime{Time: now}

	delete(lease.Annotations, wellknown.AnnForgetOperation)
	delete(lease.Annotations, wellknown.AnnOperation)
	delete(lease.Annotations, wellknown.AnnOperationStatus)
	if wanted.operation == "" {
		return nil
	}

	text, err := json.Marshal(wanted.status)
	if err != nil {
		return fmt.Errorf("encode the status of the operation: %w", err)
	}
	operation := strings.Replace(wanted.operation, string(placeholderUID), string(lease.UID), 1)
	metav1.SetMetaDataAnnotation(&lease.ObjectMeta, wellknown.AnnOperation, operation)
	metav1.SetMetaDataAnnotation(&lease.ObjectMeta, wellknown.AnnOperationStatus, string(text))
	if wanted.status.LeftBy == "" {
		lease.Spec.HolderIdentity = new(c.Identity)
	}
	return nil
}

// isAsCreated reports whether the Lease was created at about the time when its content was written,
// unlike a copy that was restored from a backup.
func isAsCreated(lease *coordinationv1.Lease) bool {
	renewed := lease.Spec.RenewTime
	return renewed != nil && lease.CreationTimestamp.Sub(renewed.Time).Abs() <= maxCreateDelay
}

// expectedLeaseUID returns the Lease UID that the stored operation must name to be accepted. That is
// normally the Lease's own UID, which rules out copies. But the operation with which a Lease was
// created names no UID, because the API server hadn't assigned one yet.
func expectedLeaseUID(lease *coordinationv1.Lease) types.UID {
	var h header
	if isAsCreated(lease) &&
		json.Unmarshal([]byte(lease.Annotations[wellknown.AnnOperation]), &h) == nil &&
		h.LeaseUID == "" {
		return ""
	}
	return lease.UID
}

// operationIn decodes the operation in the Lease.
func (r Reader) operationIn(lease *coordinationv1.Lease) (Operation, error) {
	return r.decode(lease.Annotations[wellknown.AnnOperation], expectedLeaseUID(lease))
}

// withPlaceholder returns the JSON of the Lease's operation, with placeholderUID as the Lease's UID.
func withPlaceholder(lease *coordinationv1.Lease) string {
	text := lease.Annotations[wellknown.AnnOperation]
	if uid := expectedLeaseUID(lease); uid != "" {
		return strings.Replace(text, string(uid), string(placeholderUID), 1)
	}
	return strings.Replace(text, `"leaseUID":""`, `"leaseUID":"`+string(placeholderUID)+`"`, 1)
}

// holderOf returns the holderIdentity of the Lease, or "" if it has none.
func holderOf(lease *coordinationv1.Lease) string {
	if lease.Spec.HolderIdentity == nil {
		return ""
	}
	return *lease.Spec.HolderIdentity
}
