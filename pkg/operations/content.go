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

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// placeholderUID is as long as the UIDs of an API server.
const placeholderUID = types.UID("00000000-0000-0000-0000-000000000000")

// content is what a Lease says about an operation. The zero value is that of a free Lease.
type content struct {
	// operation is the JSON of the operation, with placeholderUID as the UID of the Lease.
	operation string
	status    operationStatus
}

// operationStatus is the JSON in the annotation AnnOperationStatus. It is apart from the operation so that releases
// which do not know it can still finish the operation.
type operationStatus struct {
	// Claim ties the status to its operation: those releases leave the annotation behind when they reuse the Lease.
	Claim       types.UID `json:"claimUID"`
	ClassDigest string    `json:"classDigest,omitempty"`
	provisioning.Progress
	// LeftBy is the last holder, if it has released the Lease during a graceful stop.
	LeftBy string `json:"leftBy,omitempty"`
}

func statusOf(op *Operation) operationStatus {
	return operationStatus{Claim: op.Claim.UID, ClassDigest: op.ClassDigest, Progress: op.Progress}
}

// readStatus returns the status of the claim's operation, and whether the Lease has one.
func readStatus(lease *coordinationv1.Lease, claim types.UID) (operationStatus, bool) {
	var found operationStatus
	text, annotated := lease.Annotations[wellknown.AnnOperationStatus]
	err := json.Unmarshal([]byte(text), &found)
	if err == nil && found.Claim == claim {
		return found, true
	}
	return operationStatus{Claim: claim, Progress: provisioning.Progress{
		RequestedAt: Record{Lease: lease}.Since(),
		Unattended:  annotated && err != nil, // it may have said so
	}}, false
}

// fill writes the content into the Lease, with this process as its holder if it works on an operation.
func (c *Config) fill(lease *coordinationv1.Lease, with content, acquired, now time.Time) error {
	if lease.Labels == nil {
		lease.Labels = map[string]string{}
	}
	maps.Copy(lease.Labels, c.Labels)
	maps.Copy(lease.Labels, c.names().labels())
	lease.Spec.HolderIdentity = new("")
	lease.Spec.AcquireTime = &metav1.MicroTime{Time: acquired}
	lease.Spec.RenewTime = &metav1.MicroTime{Time: now}
	lease.Spec.LeaseDurationSeconds = new(int32(leaseDuration / time.Second))
	delete(lease.Annotations, wellknown.AnnForgetOperation)
	delete(lease.Annotations, wellknown.AnnOperation)
	delete(lease.Annotations, wellknown.AnnOperationStatus)
	if with.operation == "" {
		return nil
	}
	text, err := json.Marshal(with.status)
	if err != nil {
		return fmt.Errorf("encode the status of the operation: %w", err)
	}
	operation := strings.Replace(with.operation, string(placeholderUID), string(lease.UID), 1)
	metav1.SetMetaDataAnnotation(&lease.ObjectMeta, wellknown.AnnOperation, operation)
	metav1.SetMetaDataAnnotation(&lease.ObjectMeta, wellknown.AnnOperationStatus, string(text))
	if with.status.LeftBy == "" {
		lease.Spec.HolderIdentity = new(c.Identity)
	}
	return nil
}

// holderOf returns the holderIdentity, empty for none.
func holderOf(lease *coordinationv1.Lease) string {
	if lease.Spec.HolderIdentity == nil {
		return ""
	}
	return *lease.Spec.HolderIdentity
}
