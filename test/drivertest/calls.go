package main

import (
	"context"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/csiproxy"
)

// point is a moment in a call at which csi-provisioner can be killed.
type point string

// "During" is when the call is on its way to the driver, so that its repetition may overlap with it. "After" is when
// the driver's OK is on its way back.
const (
	never        point = ""
	duringCreate point = "during CreateVolume"
	afterCreate  point = "after CreateVolume"
	duringDelete point = "during DeleteVolume"
	afterDelete  point = "after DeleteVolume"
)

// kill is a planned SIGKILL.
type kill struct {
	at      point
	process *cluster.Process
}

// reach kills csi-provisioner if that is planned for this point.
func (t *tester) reach(p point) {
	if k := t.nextKill.Load(); k != nil && k.at == p && t.nextKill.CompareAndSwap(k, nil) {
		t.Logf("csi-provisioner is killed %s", p)
		k.process.Stop(0)
	}
}

// handle is the proxy's handler for the calls of csi-provisioner.
func (t *tester) handle(ctx context.Context, call csiproxy.Call) ([]byte, error) {
	ctx, cancel := t.withPatience(ctx)
	defer cancel()
	switch call.Method {
	case "CreateVolume":
		return decoded(ctx, call, &csi.CreateVolumeRequest{}, t.createVolume)
	case "DeleteVolume":
		return decoded(ctx, call, &csi.DeleteVolumeRequest{}, t.deleteVolume)
	default:
		return call.Forward(ctx)
	}
}

// decoded answers an encoded call with a typed method.
func decoded[Request, Response proto.Message](
	ctx context.Context, call csiproxy.Call, request Request, method func(context.Context, Request) (Response, error),
) ([]byte, error) {
	if err := proto.Unmarshal(call.Request, request); err != nil {
		return nil, err
	}
	response, err := method(ctx, request)
	if err != nil {
		return nil, err
	}
	return proto.Marshal(response)
}

func (t *tester) createVolume(ctx context.Context, request *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	t.reach(duringCreate)
	t.Logf("CreateVolume %s ...", request.GetName()) // After a second Ctrl-C, this is the only trace of the volume.
	response, err := csi.NewControllerClient(t.driver).CreateVolume(ctx, request)
	id := response.GetVolume().GetVolumeId()
	t.ledger.created(request, id, err)
	if err != nil {
		t.Logf("CreateVolume %s: %s", request.GetName(), describe(err, request.GetSecrets()))
		return nil, err
	}
	t.Logf("CreateVolume %s: %s", request.GetName(), id)
	t.reach(afterCreate)
	return response, nil
}

// deleteVolume is the only way to the driver's DeleteVolume, for csi-provisioner and for the clean-up.
func (t *tester) deleteVolume(ctx context.Context, request *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	id := request.GetVolumeId()
	if !t.ledger.owns(id) {
		return nil, status.Errorf(codes.PermissionDenied, "this test has not created the volume %s", id)
	}
	t.reach(duringDelete)
	response, err := csi.NewControllerClient(t.driver).DeleteVolume(ctx, request)
	t.ledger.deleted(id, err)
	if err != nil {
		t.Logf("DeleteVolume %s: %s", id, describe(err, request.GetSecrets()))
		return nil, err
	}
	t.Logf("DeleteVolume %s: OK", id)
	t.reach(afterDelete)
	return response, nil
}

// describe returns the code and message of a driver's error, without the secrets that it may quote.
func describe(err error, secrets map[string]string) string {
	message := status.Convert(err).Message()
	for _, value := range secrets {
		if value != "" {
			message = strings.ReplaceAll(message, value, "***")
		}
	}
	return status.Code(err).String() + ": " + message
}
