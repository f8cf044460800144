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

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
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
	// gotTrailers is set once the gRPC trailers have arrived, which contain the driver's status.
	gotTrailers atomic.Bool
}

type exchangeKey struct{}

// attachTo returns a context that carries e. A call that is made with this context is recorded in e.
func (e *exchange) attachTo(ctx context.Context) context.Context {
	return context.WithValue(ctx, exchangeKey{}, e)
}

// exchangeOf returns the exchange that records the call with this context, or nil if there is none.
func exchangeOf(ctx context.Context) *exchange {
	e, _ := ctx.Value(exchangeKey{}).(*exchange)
	return e
}

// classifyError adds to the error of a call what became of the request: it wasn't sent, it got no
// response, or its response was unreadable. An error that the driver sent in time is returned
// unchanged. ctx is the context of the call. Driver.CreateVolume lists the results.
func (e *exchange) classifyError(ctx context.Context, err error) error {
	switch {
	case err == nil:
		return nil
	case e.refused.Load():
		return outcome.With(outcome.Unchanged, fmt.Errorf("%w: %w", outcome.ErrPostponed, err))
	case !e.sent.Load():
		return outcome.With(outcome.Unchanged, err)
	case e.unreadable(err):
		return outcome.With(outcome.Background, err) // The driver has probably succeeded.
	case !e.gotTrailers.Load():
		return outcome.WithoutAnswer(err) // The call ended before the driver sent its status.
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

// unreadable reports whether err means that gRPC has rejected the driver's response. gRPC rejects a
// response that can't be decoded, that is too large, or that has the status OK but not exactly one
// message (a "cardinality violation"). Only the text of the error reveals the last two cases.
func (e *exchange) unreadable(err error) bool {
	text := status.Convert(err).Message()
	// An error from the driver could contain the same text, but would arrive in the trailers. The
	// trailers of an oversized response can't have arrived yet (see receiveWindow).
	tooLarge := !e.gotTrailers.Load() && strings.Contains(text, "larger than max")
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

// HandleRPC notes when the request is sent and when the trailers arrive. gRPC calls it concurrently.
// If a CSI call gets trailers, gRPC passes them to HandleRPC before that call returns.
func (recorder) HandleRPC(ctx context.Context, event stats.RPCStats) {
	e := exchangeOf(ctx)
	if e == nil {
		return
	}
	switch event.(type) {
	case *stats.OutPayload:
		e.sent.Store(true)
	case *stats.InTrailer:
		e.gotTrailers.Store(true)
	}
}

// TagRPC returns ctx.
func (recorder) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return ctx }

// TagConn returns ctx.
func (recorder) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }

// HandleConn does nothing.
func (recorder) HandleConn(context.Context, stats.ConnStats) {}

// recordedReply wraps the message into which a response is decoded. The codec gets no context, so
// this is how it finds the exchange in which to record a decoding failure.
type recordedReply struct {
	reply    any
	exchange *exchange
}

// checkMayCall is the gRPC interceptor that refuses a call if mayCall returns an error. It must be
// the last interceptor, so that the check comes immediately before the request is sent. It also
// wraps the reply in a recordedReply.
func checkMayCall(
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
			// Tests compare these log lines with the calls that the driver received.
			klog.FromContext(ctx).V(6).Info("The call may be sent", "method", method)
		}
	}
	return invoker(ctx, method, req, reply, cc, opts...)
}
