package outcome

import (
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Outcome is the result of an attempt to provision a volume for a PersistentVolumeClaim.
type Outcome int

const (
	// Unchanged means that no call was sent, so the state is as before. The attempt is retried.
	Unchanged Outcome = iota
	// Done means that the attempt succeeded.
	Done
	// Failed means that the driver is not creating the volume. The attempt is retried with backoff
	// while the claim exists.
	Failed
	// Background means that the volume may exist, or that the driver may still be creating it. The
	// same request is repeated, even if the claim has been deleted.
	Background
	// Reschedule means that the selected node lacks capacity or is gone. The claim's selected-node
	// annotation is removed, so that the scheduler selects another node.
	Reschedule
	// NotOurs means that another instance of the sidecar or a volume populator is responsible.
	NotOurs
)

var names = [...]string{"Unchanged", "Done", "Failed", "Background", "Reschedule", "NotOurs"}

// String returns the name of the constant.
func (o Outcome) String() string {
	if o < 0 || int(o) >= len(names) {
		return "invalid"
	}
	return names[o]
}

// Error is an error with an outcome.
type Error struct {
	Outcome Outcome
	// Slow is set if the request can't succeed unless something changes, so it gets a long backoff.
	Slow bool
	// CutOff is set if a call was sent but no valid response arrived.
	CutOff bool
	// Err is the cause, and must not be nil.
	Err error
}

// Error returns the message of the cause unchanged, because it is shown in events.
func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// With attaches an outcome to err. It returns nil if err is nil.
func With(o Outcome, err error) error {
	if err == nil {
		return nil
	}
	return &Error{Outcome: o, Err: err}
}

// WithSlow is like With, for a request that can't succeed unless something changes.
func WithSlow(o Outcome, err error) error {
	if err == nil {
		return nil
	}
	return &Error{Outcome: o, Slow: true, Err: err}
}

// WithoutAnswer marks err as the error of a call that was sent but got no valid response. Its
// outcome is Background, and MayBeRunning reports true for it. It returns nil if err is nil.
func WithoutAnswer(err error) error {
	if err == nil {
		return nil
	}
	return &Error{Outcome: Background, CutOff: true, Err: err}
}

// Of returns the outcome of err. That is Done for nil, and Unchanged if err has no outcome.
func Of(err error) Outcome {
	if err == nil {
		return Done
	}
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Outcome
	}
	return Unchanged
}

// Slow reports whether the request can't succeed unless something changes. That is the case if err
// wraps an error from WithSlow, or has the gRPC code InvalidArgument.
func Slow(err error) bool {
	if err == nil {
		return false
	}
	if e, ok := errors.AsType[*Error](err); ok && e.Slow {
		return true
	}
	return Code(err) == codes.InvalidArgument
}

// Code returns the gRPC code of err, or of an error that it wraps. It returns OK for nil, and
// Unknown for an error without a gRPC status.
func Code(err error) codes.Code { return status.Code(err) }

// RefusesCredentials reports whether the code means that the driver hasn't accepted the call's Secret.
func RefusesCredentials(code codes.Code) bool {
	return code == codes.Unauthenticated || code == codes.PermissionDenied
}

// CodeName returns the name of the gRPC code of err, or "none" if err has no gRPC status.
func CodeName(err error) string {
	if !hasStatus(err) {
		return "none"
	}
	return Code(err).String()
}

// hasStatus reports whether err has a gRPC status. It is false for nil.
func hasStatus(err error) bool {
	_, ok := status.FromError(err)
	return ok && err != nil
}
