package outcome

import (
	"errors"

	"google.golang.org/grpc/codes"
)

// OfCreate returns the outcome of a CreateVolume call that returned err. If err wraps an *Error, the
// result is the outcome of that *Error. Otherwise, it follows the section "Error Scheme" of the CSI
// specification. reschedulable means that the scheduler can select another node for the claim.
func OfCreate(err error, reschedulable bool) Outcome {
	if err == nil {
		return Done
	}
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Outcome
	}

	switch code := Code(err); {
	case !hasStatus(err), Busy(err), code > codes.Unauthenticated:
		// The error has no gRPC status, a temporary code, or an undefined code (Unauthenticated is
		// the highest that gRPC defines). In each case, the call may have created a volume.
		return Background
	case code == codes.ResourceExhausted && reschedulable:
		// The selected node has no capacity, but another node may have enough.
		return Reschedule
	}
	return Failed
}

// MayBeRunning reports whether the driver may still be creating the volume after a CreateVolume
// call that returned err. That is the case if the call got no response (see WithoutAnswer) or has
// no gRPC status, or if the driver responded with Aborted, DeadlineExceeded, Canceled or a code
// that gRPC doesn't define. It is false for nil, and for a call that was not sent.
func MayBeRunning(err error) bool {
	if err == nil {
		return false
	}
	if e, ok := errors.AsType[*Error](err); ok && (e.CutOff || e.Outcome == Unchanged) {
		// A call without a response (CutOff) may be running, unlike one that was not sent (Unchanged).
		return e.CutOff
	}

	code := Code(err)
	return !hasStatus(err) ||
		code > codes.Unauthenticated || // gRPC defines no higher code.
		Busy(err) && code != codes.Unavailable
}

// Busy reports whether err has a temporary gRPC code: Aborted, Unavailable, DeadlineExceeded or
// Canceled. Such calls are retried with a short backoff.
func Busy(err error) bool {
	switch Code(err) { //nolint:exhaustive // No other code means that the driver is busy.
	case codes.Aborted, codes.Unavailable, codes.DeadlineExceeded, codes.Canceled:
		return err != nil
	default:
		return false
	}
}
