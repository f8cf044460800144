package operations

import (
	"cmp"
	"context"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	coordinationclient "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/klog/v2"
)

// Rights reports which verbs on Leases the service account may use in their namespace.
//
// Deprecated: The Store continues without a Lease after any refusal, regardless of its cause.
type Rights interface {
	// Observe takes the error of a request, and returns an error if the verb is not granted.
	Observe(ctx context.Context, verb string, err error) error
	// Denied reports whether the API server has answered that the verb is not granted.
	Denied(verb string) bool
	// AskAgain asks again for the verbs that are denied.
	AskAgain(ctx context.Context)
}

// Begin starts to record the operation in a Lease, and returns its status. If the state is Waiting,
// Listener.Changed is called when it changes. If the claim already has an operation, Begin returns
// the status of the existing operation.
//
// Deprecated: Use Record, which waits.
func (s *Store) Begin(op Operation) Status {
	e, added := s.put(op, true /* isFirstCall */)
	result, _ := s.advance(e, true /* isFirstCall */, time.Now())
	if added && result.State == Waiting {
		go func() {
			// Notify the listener of each error that delays the record, and when the wait is over.
			notify := func(error) { s.cfg.Listener.Changed(op.Claim.UID) }
			notify(s.await(wait.ContextForChannel(s.runEnded), e, true /* isFirstCall */, notify).Err)
		}()
	}
	return result
}

// Check reads the Lease of the claim's operation. It returns ErrForgotten, ErrLost, or the error
// from reading the Lease. It returns nil for an operation without a Lease.
//
// Deprecated: Use Stopped, which sends no request.
func (s *Store) Check(ctx context.Context, claim types.UID) error {
	s.mu.Lock()
	e := s.entries[claim]
	if e == nil || e.slot == nil || !e.isInLease() || e.slot.inFlight {
		s.unlock()
		return s.Stopped(claim)
	}

	req := request{verb: getLease, slot: e.slot, recordsBeforeRequest: e.slot.possibleRecords, sentAt: time.Now()}
	req.slot.inFlight = true
	s.pace.noteStart(req.sentAt)
	s.unlock()

	lease, err := s.callAPI(ctx, req)
	s.handleResponse(klog.FromContext(ctx), req, lease, err)
	return cmp.Or(s.Stopped(claim), err)
}

// ListByLabel is Reader.ListByLabel without a limit.
//
// Deprecated: Use a Reader, which can bound the memory that the Leases of other namespaces take.
func ListByLabel(ctx context.Context, client coordinationclient.LeaseInterface, driver string) ([]Record, error) {
	return Reader{}.ListByLabel(ctx, client, driver)
}

// RecordsOf is Reader.RecordsOf without a limit.
//
// Deprecated: Use a Reader, which can bound the memory that the Leases of other namespaces take.
func RecordsOf(leases []*coordinationv1.Lease) []Record {
	return Reader{}.RecordsOf(leases)
}
