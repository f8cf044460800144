package operations

import "errors"

var (
	// ErrForgotten means that an administrator ended the operation: the Lease was deleted or annotated.
	ErrForgotten = errors.New("an administrator ended the operation")
	// ErrLost means that another process has taken over the operation.
	ErrLost = errors.New("another process has taken over the operation")
	// errLimit means that too many operations are in flight.
	errLimit = errors.New("the limit of concurrent operations is reached")
)

// State is the state of an operation.
type State int

const (
	// Waiting means that the operation is not recorded yet: the driver must not be called.
	Waiting State = iota
	// Recorded means that the operation is in a Lease: a later process would find it.
	Recorded
	// Unprotected means that the operation cannot be recorded. The driver may be called.
	Unprotected
	// Recovered means that an earlier process began the operation and this one must finish it. The operation is the one that
	// Listener.Recovered was called with.
	Recovered
	// Lost means that another process has taken over the operation: this one must not continue it.
	Lost
	// Forgotten means that an administrator ended the operation.
	Forgotten
)

// Status is the state of an operation. Err says why it is Waiting or Unprotected. It is nil if the API server has not answered yet, or if
// Config.ReadOnly is set.
type Status struct {
	State State
	Err   error
}
