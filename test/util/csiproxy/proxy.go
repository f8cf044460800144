// Package csiproxy stands between csi-provisioner and a CSI driver, so that a test can watch the calls and act at an
// exact point of one.
package csiproxy

import (
	"context"
	"fmt"
	"net"
	"path"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
)

// Call is a call that has reached the proxy.
type Call struct {
	// Method is the short name, such as "CreateVolume".
	Method string
	// Request is the encoded request.
	Request []byte

	fullMethod string
	driver     *grpc.ClientConn
}

// Forward sends the call to the driver and returns the encoded response.
func (c Call) Forward(ctx context.Context) ([]byte, error) {
	var response rawMessage
	err := c.driver.Invoke(ctx, c.fullMethod, new(rawMessage(c.Request)), &response, grpc.ForceCodecV2(rawCodec{}))
	return response, err
}

// Handler answers a call, usually with the result of Forward. A storage system continues when its caller has gone, so
// ctx doesn't end then.
type Handler func(ctx context.Context, call Call) ([]byte, error)

// Serve starts a proxy for the driver on a Unix socket. stop returns when all handlers have returned.
func Serve(socket string, driver *grpc.ClientConn, handle Handler) (stop func(), err error) {
	listener, err := net.Listen("unix", socket)
	if err != nil {
		return nil, fmt.Errorf("start a proxy for the driver: %w", err)
	}
	serveCall := func(_ any, stream grpc.ServerStream) error {
		method, ok := grpc.MethodFromServerStream(stream)
		if !ok {
			return status.Error(codes.Internal, "a call without a method")
		}
		var request rawMessage
		if err := stream.RecvMsg(&request); err != nil {
			return err
		}
		call := Call{Method: path.Base(method), Request: request, fullMethod: method, driver: driver}
		response, err := handle(context.WithoutCancel(stream.Context()), call)
		if err != nil {
			return err
		}
		return stream.SendMsg(new(rawMessage(response)))
	}
	server := grpc.NewServer(
		grpc.ForceServerCodecV2(rawCodec{}), grpc.UnknownServiceHandler(serveCall), grpc.WaitForHandlers(true))
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) }) // Callers notice if it fails.
	return func() {
		server.Stop()
		serving.Wait()
	}, nil
}

// rawMessage is an encoded message.
type rawMessage []byte

// rawCodec passes messages on without decoding them.
type rawCodec struct{}

func (rawCodec) Name() string { return "proto" }

func (rawCodec) Marshal(v any) (mem.BufferSlice, error) {
	m, ok := v.(*rawMessage)
	if !ok {
		return nil, fmt.Errorf("cannot encode %T", v)
	}
	return mem.BufferSlice{mem.SliceBuffer(*m)}, nil
}

func (rawCodec) Unmarshal(data mem.BufferSlice, v any) error {
	m, ok := v.(*rawMessage)
	if !ok {
		return fmt.Errorf("cannot decode into %T", v)
	}
	*m = data.Materialize()
	return nil
}
