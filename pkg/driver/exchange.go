package driver

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
)

// exchange records what was sent and received during one CSI call. gRPC's own errors have the same
// codes as the driver's, so only this record shows whether the driver can have seen a failed
// request, and whether it has responded. It is safe for concurrent use.
type exchange struct {
	// mayCall is Config.MayCall, or nil if the call is always allowed.
	mayCall func() error
	// refused is set if mayCall returned an error.
	refused atomic.Bool
	// sent is set once gRPC has handed the request to the connection, so the driver may have got it.
	sent atomic.Bool
	// garbled is set if a response message cannot be decoded.
	garbled atomic.Bool
	// trailers is set once the gRPC trailers have arrived, which contain the driver's status.
	trailers atomic.Bool
}

type exchangeKey struct{}

// recorded returns a context for a call that e records.
func (e *exchange) recorded(ctx context.Context) context.Context {
	return context.WithValue(ctx, exchangeKey{}, e)
}

// exchangeOf returns the exchange that records the call with this context, or nil if there is none.
func exchangeOf(ctx context.Context) *exchange {
	e, _ := ctx.Value(exchangeKey{}).(*exchange)
	return e
}

// origin classifies the error of the call that was made with ctx, as Driver.CreateVolume describes.
func (e *exchange) origin(ctx context.Context, err error) error {
	switch {
	case err == nil:
		return nil
	case e.refused.Load():
		return outcome.With(outcome.Unchanged, fmt.Errorf("%w: %w", outcome.ErrPostponed, err))
	case !e.sent.Load():
		return outcome.With(outcome.Unchanged, err)
	case e.unreadable(err):
		return outcome.With(outcome.Background, err) // The driver has probably succeeded.
	case !e.trailers.Load():
		return outcome.WithoutAnswer(err)
	case expired(ctx):
		// The driver has our deadline too, and may report its expiry with any code while its
		// backend continues to work. So this error doesn't show that the work has ended.
		return outcome.WithoutAnswer(status.Error(codes.DeadlineExceeded, status.Convert(err).Message()))
	case ctx.Err() != nil && status.Code(err) == codes.Canceled:
		return outcome.WithoutAnswer(err) // The trailers came too late to be read.
	default:
		return err
	}
}

// unreadable reports whether err means that gRPC has rejected the driver's response: it is garbled
// or too large, or the status OK came with no message or with several. Except for a garbled
// response, these cases can only be recognized by the text of the error.
func (e *exchange) unreadable(err error) bool {
	text := status.Convert(err).Message()
	// The driver's own status could have this text too, but it would have come in the trailers.
	// receiveWindow keeps the trailers of an oversized response from arriving first.
	tooLarge := !e.trailers.Load() && strings.Contains(text, "larger than max")
	return e.garbled.Load() || tooLarge || strings.HasPrefix(text, "cardinality violation")
}

// deadlineSlack is how much earlier a deadline may expire for the driver than for the sidecar,
// because some servers count in whole milliseconds.
const deadlineSlack = 5 * time.Millisecond

// expired reports whether the deadline of ctx has come, even if its timer hasn't fired yet.
func expired(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return ok && time.Until(deadline) <= deadlineSlack
}

// recorder is the stats.Handler that fills in the exchange of each call.
type recorder struct{}

// HandleRPC notes the request and the trailers. It is called concurrently. If a call gets trailers,
// it returns only after HandleRPC has seen them.
func (recorder) HandleRPC(ctx context.Context, event stats.RPCStats) {
	e := exchangeOf(ctx)
	if e == nil {
		return
	}
	switch event.(type) {
	case *stats.OutPayload:
		e.sent.Store(true)
	case *stats.InTrailer:
		e.trailers.Store(true)
	}
}

// TagRPC returns ctx.
func (recorder) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return ctx }

// TagConn returns ctx.
func (recorder) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }

// HandleConn does nothing.
func (recorder) HandleConn(context.Context, stats.ConnStats) {}

// recordedReply is a response to decode. The codec records in the exchange if that fails.
type recordedReply struct {
	reply    any
	exchange *exchange
}

// permit is the interceptor that calls mayCall. It must be the last one, so that the check comes
// immediately before the request is sent. It also passes the exchange to the codec. Tests compare
// its log lines with the calls that the driver received.
func permit(
	ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoker grpc.UnaryInvoker,
	opts ...grpc.CallOption,
) error {
	if e := exchangeOf(ctx); e != nil {
		reply = &recordedReply{reply: reply, exchange: e}
		if e.mayCall != nil {
			if err := e.mayCall(); err != nil {
				e.refused.Store(true)
				return status.Errorf(codes.Unavailable, "the call to the CSI driver was not sent: %v", err)
			}
			klog.FromContext(ctx).V(6).Info("The call may be sent", "method", method)
		}
	}
	return invoker(ctx, method, req, reply, cc, opts...)
}
