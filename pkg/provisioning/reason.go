package provisioning

import (
	"cmp"
	"errors"

	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
)

// FailureReason says why an attempt to provision a claim failed. The values are used as metric
// labels, so they are part of the API.
type FailureReason string

const (
	// ReasonClassMissing means that the StorageClass does not exist, or no longer names the Secret
	// that the request of an earlier process needs.
	ReasonClassMissing FailureReason = "ClassMissing"
	// ReasonRefused means that the claim, the StorageClass and the driver are incompatible.
	ReasonRefused FailureReason = "Refused"
	// ReasonSource means that the data source does not exist, is not ready, needs a ReferenceGrant,
	// or cannot get its finalizer.
	ReasonSource FailureReason = "SourceNotReady"
	// ReasonTopology means that the accessibility requirements cannot be computed.
	ReasonTopology FailureReason = "NoTopology"
	// ReasonNodeGone means that the selected node does not exist.
	ReasonNodeGone FailureReason = "NodeGone"
	// ReasonSecret means that the provisioner Secret cannot be used.
	ReasonSecret FailureReason = "SecretNotReady"
	// ReasonAttributes means that the VolumeAttributesClass cannot be used.
	ReasonAttributes FailureReason = "AttributesClassNotReady"
	// ReasonNotRecorded means that the request cannot be recorded in a Lease before the call.
	ReasonNotRecorded FailureReason = "NotRecorded"
	// ReasonRebind means that the claim may get the volume of an earlier claim with the same name,
	// but has to wait, for example for a permission or for somebody to pick a volume.
	ReasonRebind FailureReason = "NotRebound"

	// ReasonInvalid means that the driver rejected the CreateVolume request as invalid.
	ReasonInvalid FailureReason = "InvalidRequest"
	// ReasonNoCapacity means that a quota is exceeded, or that the storage system is full.
	ReasonNoCapacity FailureReason = "NoCapacity"
	// ReasonBusy means that the driver is already working on the volume or its source.
	ReasonBusy FailureReason = "Busy"
	// ReasonDeadline means that the call timed out or was canceled.
	ReasonDeadline FailureReason = "Deadline"
	// ReasonUnavailable means that the driver or its storage system is unreachable.
	ReasonUnavailable FailureReason = "DriverUnavailable"
	// ReasonDriver means that the driver returned any other error.
	ReasonDriver FailureReason = "DriverError"

	// ReasonBadVolume means that the driver returned a volume that cannot be used.
	ReasonBadVolume FailureReason = "BadVolume"
	// ReasonNotSaved means that the volume exists, but the first save of its PersistentVolume failed.
	ReasonNotSaved FailureReason = "NotSaved"
)

// reasonOfCode maps gRPC codes to reasons. Any other code has ReasonDriver.
var reasonOfCode = map[codes.Code]FailureReason{
	codes.Canceled:          ReasonDeadline,
	codes.DeadlineExceeded:  ReasonDeadline,
	codes.InvalidArgument:   ReasonInvalid,
	codes.OutOfRange:        ReasonInvalid,
	codes.ResourceExhausted: ReasonNoCapacity,
	codes.Aborted:           ReasonBusy,
	codes.Unavailable:       ReasonUnavailable,
}

// reasonedError attaches a reason to an error, and preserves its message, outcome and gRPC status.
type reasonedError struct {
	reason FailureReason
	error
}

// Unwrap returns the error without its reason.
func (r *reasonedError) Unwrap() error { return r.error }

// WithReason returns err with a reason, or err itself if it is nil or has a reason already.
func WithReason(reason FailureReason, err error) error {
	if _, hasReason := errors.AsType[*reasonedError](err); err == nil || hasReason {
		return err
	}
	return &reasonedError{reason: reason, error: err}
}

// ReasonOf returns the reason that is attached to err, or else the reason for its gRPC code.
func ReasonOf(err error) FailureReason {
	if r, ok := errors.AsType[*reasonedError](err); ok {
		return r.reason
	}
	return cmp.Or(reasonOfCode[outcome.Code(err)], ReasonDriver)
}

// IgnoreReason says why no attempt is made for a claim that names this driver. The values are used
// as metric labels, so they are part of the API.
type IgnoreReason string

const (
	// IgnoredBinding means that the claim's PersistentVolume exists and is about to be bound.
	IgnoredBinding IgnoreReason = "AboutToBind"
	// IgnoredPopulator means that a volume populator creates the volume.
	IgnoredPopulator IgnoreReason = "Populator"
	// IgnoredClass means that the StorageClass names another provisioner.
	IgnoredClass IgnoreReason = "OtherProvisioner"
	// IgnoredNode means that the claim belongs to another node, with --node-deployment.
	IgnoredNode IgnoreReason = "OtherNode"
)
