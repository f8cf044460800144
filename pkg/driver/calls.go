package driver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
)

// method is a unary method of a generated CSI client, with the request Q and the response R.
type method[Q, R any] func(context.Context, Q, ...grpc.CallOption) (R, error)

// controllerMethod is a method of the controller service that isn't bound to a connection yet.
type controllerMethod[Q, R any] func(csi.ControllerClient, context.Context, Q, ...grpc.CallOption) (R, error)

// timeout is the time that a call may take.
type timeout struct {
	duration time.Duration
	// flags names the command-line flags that raise the timeout, for use in an error message.
	flags string
}

func (d *Driver) defaultTimeout() timeout { return timeout{d.cfg.Timeout, "--timeout"} }

// timeoutOf returns the timeout that the named flag sets. If its value is zero, --timeout applies.
func (d *Driver) timeoutOf(flag string, value time.Duration) timeout {
	if value == 0 {
		return timeout{d.cfg.Timeout, "--timeout or " + flag}
	}
	return timeout{value, flag}
}

func (d *Driver) timeoutOfRequest(req *csi.CreateVolumeRequest) timeout {
	switch req.GetVolumeContentSource().GetType().(type) {
	case *csi.VolumeContentSource_Snapshot:
		return d.timeoutOf("--restore-timeout", d.cfg.Timeouts.Restore)
	case *csi.VolumeContentSource_Volume:
		return d.timeoutOf("--clone-timeout", d.cfg.Timeouts.Clone)
	default:
		return d.timeoutOf("--create-timeout", d.cfg.Timeouts.Create)
	}
}

// CreateTimeout returns the timeout of CreateVolume for the request.
func (d *Driver) CreateTimeout(req *csi.CreateVolumeRequest) time.Duration {
	return d.timeoutOfRequest(req).duration
}

// CreateVolume waits for Config.AwaitCall and calls the driver. It blocks until the driver
// responds, CreateTimeout elapses or ctx ends. It does not change req.
//
// Every error has a gRPC status, and its type tells the caller what became of the request:
//   - An outcome.Error with outcome.Unchanged means that the request was not sent, because the
//     driver is not connected, Config.MayCall returned an error (outcome.ErrPostponed), ctx has
//     ended, or req cannot be encoded.
//   - An outcome.Error with CutOff means that the timeout, the end of ctx or the loss of the
//     connection ended the call. After a timeout, the message names the flag that raises it.
//   - An outcome.Error with outcome.Background but without CutOff means that the driver responded,
//     but its response cannot be read.
//   - Any other error is the status that the driver sent, with or without a response message.
func (d *Driver) CreateVolume(ctx context.Context, req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	return d.sendWhenAllowed(ctx, d.timeoutOfRequest(req), csi.ControllerClient.CreateVolume, req)
}

// DeleteVolume calls the driver with Timeouts.Delete, and returns errors as CreateVolume does.
//
// If Config.MayCall refuses the call, DeleteVolume waits for Config.AwaitCall and then returns
// outcome.ErrPostponed. It doesn't send the call after that wait, because the caller must first
// check again that nobody needs the volume.
func (d *Driver) DeleteVolume(ctx context.Context, req *csi.DeleteVolumeRequest) error {
	_, err := d.send(ctx, d.timeoutOf("--delete-timeout", d.cfg.Timeouts.Delete), csi.ControllerClient.DeleteVolume, req)
	if errors.Is(err, outcome.ErrPostponed) {
		d.awaitCall(ctx)
	}
	return err
}

// GetCapacity calls the driver with Config.Timeout. It waits and returns errors as CreateVolume does.
func (d *Driver) GetCapacity(ctx context.Context, req *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
	return d.sendWhenAllowed(ctx, d.defaultTimeout(), csi.ControllerClient.GetCapacity, req)
}

// maxListSize limits a response to ListVolumes. A driver without paging returns all volumes at once.
const maxListSize = 256 << 20

// ListVolumes calls the driver with Config.Timeout, and doesn't ask Config.MayCall. It returns errors
// as CreateVolume does.
func (d *Driver) ListVolumes(ctx context.Context, req *csi.ListVolumesRequest) (*csi.ListVolumesResponse, error) {
	l, err := d.acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer l.release()
	list := func(
		ctx context.Context, req *csi.ListVolumesRequest, opts ...grpc.CallOption,
	) (*csi.ListVolumesResponse, error) {
		return l.controller.ListVolumes(ctx, req, append(opts, grpc.MaxCallRecvMsgSize(maxListSize))...)
	}
	return call(ctx, &exchange{}, d.defaultTimeout(), list, req)
}

// MayCall returns the result of Config.MayCall, or nil if that isn't set.
func (d *Driver) MayCall() error {
	if d.cfg.MayCall == nil {
		return nil
	}
	return d.cfg.MayCall()
}

// acquire returns the connection if it is usable. The caller must release it.
func (d *Driver) acquire(ctx context.Context) (*link, error) {
	if err := ctx.Err(); err != nil {
		return nil, outcome.With(outcome.Unchanged, status.FromContextError(err).Err())
	}
	d.mu.Lock()
	l := d.link // While the driver is disconnected, this is the lost link, which can't be acquired.
	d.mu.Unlock()
	if !l.acquire() {
		return nil, outcome.With(outcome.Unchanged,
			status.Errorf(codes.Unavailable, "the CSI driver at %q is not connected, the call was not sent", d.cfg.Address))
	}
	return l, nil
}

// awaitCall blocks in Config.AwaitCall, if that is set, and returns true if AwaitCall allows a call.
func (d *Driver) awaitCall(ctx context.Context) bool {
	return d.cfg.AwaitCall != nil && d.cfg.AwaitCall(ctx) == nil
}

// sendWhenAllowed is like send, but first waits for Config.AwaitCall. The timeout begins after that
// wait. If Config.MayCall has refused the call for good, the call is not sent.
func (d *Driver) sendWhenAllowed[Q, R any](ctx context.Context, limit timeout, rpc controllerMethod[Q, R], req Q) (R, error) {
	for {
		allowed := d.awaitCall(ctx)
		resp, err := d.send(ctx, limit, rpc, req)
		// Try again only if Config.MayCall has refused a call that was allowed a moment ago.
		if !allowed || !errors.Is(err, outcome.ErrPostponed) {
			return resp, err
		}
	}
}

// send calls a method of the controller service, unless Config.MayCall returns an error.
func (d *Driver) send[Q, R any](ctx context.Context, limit timeout, rpc controllerMethod[Q, R], req Q) (resp R, err error) {
	l, err := d.acquire(ctx)
	if err != nil {
		return resp, err
	}
	defer l.release()
	return call(ctx, &exchange{mayCall: d.MayCall}, limit,
		func(ctx context.Context, req Q, opts ...grpc.CallOption) (R, error) {
			return rpc(l.controller, ctx, req, opts...)
		}, req)
}

// call invokes rpc with a timeout, and returns errors as CreateVolume describes. The argument
// progress records how far the call has got, which is needed to classify an error.
func call[Q, R any](ctx context.Context, progress *exchange, limit timeout, rpc method[Q, R], req Q) (R, error) {
	callCtx, cancel := context.WithTimeout(ctx, limit.duration)
	defer cancel()
	resp, err := rpc(progress.attachTo(callCtx), req)
	err = progress.classifyError(callCtx, err)

	// Suggest a flag only if the call's own timeout has expired, and not the caller's deadline.
	if status.Code(err) == codes.DeadlineExceeded && expired(callCtx) && !expired(ctx) {
		err = fmt.Errorf("%w (no response within %s; "+hint.RaiseTimeout+"%s)",
			err, limit.duration, limit.flags)
	}
	return resp, err
}

// setupCall makes one of the calls that probe and identify the driver on a new connection. If the
// connection is lost, it returns errRestarted.
func (d *Driver) setupCall[Q, R any](ctx context.Context, l *link, rpc method[Q, R], req Q) (R, error) {
	// The end of ctx cancels the call, but the deadline of ctx is not passed on to the driver.
	callCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	resp, err := call(callCtx, &exchange{}, d.defaultTimeout(), rpc, req)
	if err != nil && l.confirmLoss(ctx, err) {
		err = errRestarted
	}
	return resp, err
}
