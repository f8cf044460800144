package provisioning

import (
	"cmp"
	"errors"

	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
)

// FailureReason is why an attempt to provision a claim failed. The values are labels of metrics, and API.
type FailureReason string

// The reasons.
const (
	// ReasonClassMissing: the StorageClass does not exist, or has changed since the operation started.
	ReasonClassMissing FailureReason = "ClassMissing"
	// ReasonRefused: the claim, the StorageClass and the driver do not match.
	ReasonRefused FailureReason = "Refused"
	// ReasonSource: the data source does not exist, is not ready, needs a ReferenceGrant, or cannot get its finalizer.
	ReasonSource FailureReason = "SourceNotReady"
	// ReasonTopology: the accessibility requirements cannot be computed.
	ReasonTopology FailureReason = "NoTopology"
	// ReasonNodeGone: the selected node does not exist.
	ReasonNodeGone FailureReason = "NodeGone"
	// ReasonSecret: the provisioner secret cannot be used.
	ReasonSecret FailureReason = "SecretNotReady"
	// ReasonAttributes: the VolumeAttributesClass cannot be used.
	ReasonAttributes FailureReason = "AttributesClassNotReady"
	// ReasonNotRecorded: the operation cannot be recorded in a Lease before the call.
	ReasonNotRecorded FailureReason = "NotRecorded"
	// ReasonRebind: the claim may get the volume of an earlier claim of its name, and waits for a choice or a right.
	ReasonRebind FailureReason = "NotRebound"
	// ReasonInvalid to ReasonDriver are errors of CreateVolume.
	ReasonInvalid     FailureReason = "InvalidRequest"
	ReasonNoCapacity  FailureReason = "NoCapacity"
	ReasonBusy        FailureReason = "Busy"
	ReasonDeadline    FailureReason = "Deadline"
	ReasonUnavailable FailureReason = "DriverUnavailable"
	ReasonDriver      FailureReason = "DriverError"
	// ReasonBadVolume: the driver returned a volume that cannot be used.
	ReasonBadVolume FailureReason = "BadVolume"
	// ReasonNotSaved: the volume exists, and the API server did not accept its PersistentVolume at the first attempt.
	ReasonNotSaved FailureReason = "NotSaved"
)

// reasonOfCode has the reasons of gRPC codes. That of all others is ReasonDriver.
var reasonOfCode = map[codes.Code]FailureReason{
	codes.Canceled:          ReasonDeadline,
	codes.DeadlineExceeded:  ReasonDeadline,
	codes.InvalidArgument:   ReasonInvalid,
	codes.OutOfRange:        ReasonInvalid,
	codes.ResourceExhausted: ReasonNoCapacity,
	codes.Aborted:           ReasonBusy,
	codes.Unavailable:       ReasonUnavailable,
}

// withReason is an error with a reason. It has the text, the outcome and the gRPC status of the error.
type withReason struct {
	reason FailureReason
	error
}

// Unwrap returns the error without its reason.
func (r *withReason) Unwrap() error { return r.error }

// WithReason returns err with a reason, or err itself if it is nil or has a reason already.
func WithReason(reason FailureReason, err error) error {
	if _, ok := errors.AsType[*withReason](err); err == nil || ok {
		return err
	}
	return &withReason{reason: reason, error: err}
}

// ReasonOf returns the reason of err, or else that of its gRPC code.
func ReasonOf(err error) FailureReason {
	if r, ok := errors.AsType[*withReason](err); ok {
		return r.reason
	}
	return cmp.Or(reasonOfCode[outcome.Code(err)], ReasonDriver)
}

// IgnoreReason is why a claim of this driver needs no attempt. The values are labels of metrics, and API.
type IgnoreReason string

// The reasons.
const (
	IgnoredBinding   IgnoreReason = "AboutToBind"
	IgnoredPopulator IgnoreReason = "Populator"
	IgnoredClass     IgnoreReason = "OtherProvisioner"
	IgnoredNode      IgnoreReason = "OtherNode"
)
