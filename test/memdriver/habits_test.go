package memdriver_test

import (
	"slices"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
)

func TestHabitsOfCreateVolume(t *testing.T) {
	t.Parallel()
	const hangs = codes.Canceled // the test gives up when the call has begun
	type answers []codes.Code
	asked, other := map[string]string{"key": "asked"}, map[string]string{"key": "other"}
	for name, tc := range map[string]struct {
		habits memdriver.Habits
		want   answers
	}{
		"wrong parameters":   {memdriver.Habits{WrongParameters: asked}, answers{codes.InvalidArgument}},
		"aborted by default": {memdriver.Habits{WrongParameters: asked, AbortedByDefault: true}, answers{codes.Aborted, codes.Aborted}},
		"unreachable":        {memdriver.Habits{UnreachableParameters: asked}, answers{hangs}},
		"sold out":           {memdriver.Habits{SoldOut: asked}, answers{codes.Unavailable}},
		"full":               {memdriver.Habits{Full: asked}, answers{hangs, codes.ResourceExhausted}},
		"throttled":          {memdriver.Habits{Throttle: time.Hour}, answers{codes.OK, codes.Aborted}},
		"no secret":          {memdriver.Habits{RequiredSecret: "token"}, answers{codes.InvalidArgument}},
		"failed insert":      {memdriver.Habits{WrongParameters: asked, UnavailableByDefault: true}, answers{codes.Unavailable}},
		"quota":              {memdriver.Habits{SoldOut: asked, AbortedByDefault: true}, answers{codes.Aborted}},
		"alternating": {
			memdriver.Habits{WrongParameters: asked, AbortedByDefault: true, AlternateAlreadyExists: true},
			answers{codes.Aborted, codes.AlreadyExists, codes.Aborted},
		},
		"none fits": {
			memdriver.Habits{WrongParameters: other, UnreachableParameters: other, SoldOut: other, Full: other, RequiredSecret: "key"},
			answers{codes.OK},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			driver, client, _ := serve(t, memdriver.Config{Habits: tc.habits})
			r := request("v")
			r.Parameters, r.Secrets = asked, asked
			r.AccessibilityRequirements = &csi.TopologyRequirement{Preferred: []*csi.Topology{{Segments: asked}}}
			for _, want := range tc.want {
				if want == hangs {
					_, err := client.CreateVolume(endWhen(t, driver, begun), r)
					wantCode(t, err, want)
					client = restart(t, driver) // frees the name
					continue
				}
				_, err := client.CreateVolume(t.Context(), r)
				wantCode(t, err, want)
			}
		})
	}
}

// restart restarts the driver and returns a new client.
func restart(t *testing.T, driver *memdriver.Driver) csi.ControllerClient {
	t.Helper()
	if err := driver.Restart(); err != nil {
		t.Fatal(err)
	}
	return csi.NewControllerClient(dial(t, driver))
}

func TestMessageBeforeError(t *testing.T) {
	t.Parallel()
	_, _, conn := serve(t, memdriver.Config{Habits: memdriver.Habits{MessageBeforeError: true}})
	stream, err := conn.NewStream(t.Context(), &grpc.StreamDesc{ServerStreams: true}, csi.Controller_CreateVolume_FullMethodName)
	if err != nil {
		t.Fatal(err)
	}
	wantCode(t, stream.SendMsg(request("")), codes.OK)
	wantCode(t, stream.RecvMsg(&csi.CreateVolumeResponse{}), codes.OK)
	wantCode(t, stream.RecvMsg(&csi.CreateVolumeResponse{}), codes.InvalidArgument)
}

func TestLookUpThenCreateMakesASecondVolume(t *testing.T) {
	t.Parallel()
	driver, client, _ := serve(t, memdriver.Config{Habits: memdriver.Habits{LookUpThenCreate: time.Hour}})
	for range 2 {
		_, err := client.CreateVolume(endWhen(t, driver, worked), request("v"))
		wantCode(t, err, codes.Canceled)
		client = restart(t, driver)
		driver.ForgetCalls()
	}
	if volumes := driver.Volumes(); len(volumes) != 2 {
		t.Errorf("volumes %v, want two of one name", volumes)
	}
}

func TestHabitsOfListVolumes(t *testing.T) {
	t.Parallel()
	const attached, detached = "vol-0001", "vol-0002"
	for name, tc := range map[string]struct {
		habits memdriver.Habits
		most   int32
		want   []string
		code   codes.Code
	}{
		"extra":         {habits: memdriver.Habits{ListExtra: []string{"boot"}}, want: []string{"boot", attached, detached}},
		"omitted":       {habits: memdriver.Habits{ListOmit: []string{attached}}, want: []string{detached}},
		"attached only": {habits: memdriver.Habits{ListAttachedOnly: true}, want: []string{attached}},
		"other IDs":     {habits: memdriver.Habits{ListPrefix: "p/"}, want: []string{"p/" + attached, "p/" + detached}},
		"a page":        {habits: memdriver.Habits{ListWithoutPaging: true}, most: 1, code: codes.Aborted},
		"all at once":   {habits: memdriver.Habits{ListWithoutPaging: true}, want: []string{attached, detached}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, client, _ := serve(t, memdriver.Config{Habits: tc.habits, Capabilities: memdriver.AllCapabilities()})
			for _, name := range []string{"a", "b"} {
				_, err := client.CreateVolume(t.Context(), request(name))
				wantCode(t, err, codes.OK)
			}
			_, err := client.ControllerPublishVolume(t.Context(), &csi.ControllerPublishVolumeRequest{
				VolumeId: attached, NodeId: "node-1", VolumeCapability: &csi.VolumeCapability{},
			})
			wantCode(t, err, codes.OK)
			list, err := client.ListVolumes(t.Context(), &csi.ListVolumesRequest{MaxEntries: tc.most})
			wantCode(t, err, tc.code)
			var got []string
			for _, entry := range list.GetEntries() {
				got = append(got, entry.GetVolume().GetVolumeId())
			}
			if !slices.Equal(got, tc.want) {
				t.Errorf("listed %v, want %v", got, tc.want)
			}
		})
	}
}
