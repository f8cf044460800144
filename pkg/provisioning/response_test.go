package provisioning

import (
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/protobuf/proto"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
)

func TestNewPVChecksTheResponse(t *testing.T) {
	t.Parallel()
	snapshot := &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Snapshot{Snapshot: &csi.VolumeContentSource_SnapshotSource{SnapshotId: "snap"}}}
	clone := &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Volume{Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: "vol"}}}
	response := func(id string, size int64, content *csi.VolumeContentSource) *csi.CreateVolumeResponse {
		return &csi.CreateVolumeResponse{Volume: &csi.Volume{VolumeId: id, CapacityBytes: size, ContentSource: content}}
	}
	for name, tc := range map[string]struct {
		required     int64
		content      *csi.VolumeContentSource
		resp         *csi.CreateVolumeResponse
		wantErr      string // "" for none
		wantUnusable string
	}{
		"the requested capacity":              {required: 1000, resp: response("v", 1000, nil)},
		"one byte more":                       {required: 1000, resp: response("v", 1001, nil)},
		"one byte less":                       {required: 1000, resp: response("v", 999, nil), wantErr: "capacity 999 less than requested capacity 1000", wantUnusable: "v"},
		"unknown capacity":                    {required: 1000, resp: response("v", 0, nil)},
		"no requested capacity":               {resp: response("v", 1, nil)},
		"negative capacity":                   {required: 1000, resp: response("v", -5, nil), wantErr: "negative capacity of -5 bytes, requested 1000", wantUnusable: "v"},
		"negative capacity, none requested":   {resp: response("v", -1, nil), wantErr: "negative capacity", wantUnusable: "v"},
		"no response":                         {required: 1000, wantErr: "driver returned no volume"},
		"no volume":                           {required: 1000, resp: &csi.CreateVolumeResponse{}, wantErr: "driver returned no volume"},
		"no handle, and other errors":         {required: 1000, content: clone, resp: response("", 1, nil), wantErr: "empty id"},
		"the requested content source":        {content: snapshot, resp: response("v", 0, snapshot)},
		"content source of another type":      {content: snapshot, resp: response("v", 0, clone)},
		"content source without a type":       {content: clone, resp: response("v", 0, &csi.VolumeContentSource{})},
		"content source that is not expected": {resp: response("v", 0, clone)},
		"no content source":                   {content: snapshot, resp: response("v", 0, nil), wantErr: "volume content source missing", wantUnusable: "v"},
		"capacity before content source":      {required: 1000, content: clone, resp: response("v", 10, nil), wantErr: "less than requested", wantUnusable: "v"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := minimalCreation()
			c.Plan.Request.CapacityRange.RequiredBytes, c.Plan.Request.VolumeContentSource = tc.required, tc.content
			pv, unusable, err := c.Settings.NewPV(c.Plan, tc.resp, nil)
			if (err != nil) != (tc.wantErr != "") || (pv != nil) != (tc.wantErr == "") || unusable != tc.wantUnusable {
				t.Fatalf("PersistentVolume %v, unusable volume %q, error %v; want error %q and volume %q", pv, unusable, err, tc.wantErr, tc.wantUnusable)
			}
			if err == nil {
				return
			}
			if !strings.Contains(err.Error(), tc.wantErr) {
				t.Errorf("error %q does not contain %q", err, tc.wantErr)
			}
			want := outcome.Background
			if tc.wantUnusable != "" {
				want = outcome.Failed
			}
			if got := outcome.Of(err); got != want || outcome.Slow(err) {
				t.Errorf("outcome %s, slow %v; want %s", got, outcome.Slow(err), want)
			}
		})
	}
}

// A PersistentVolume has a handle, at least the requested capacity, and the volume context. The response does not change.
func FuzzNewPV(f *testing.F) {
	f.Add("v", int64(0), int64(1000), "k", false)
	f.Add("", int64(1), int64(0), "", true)
	f.Add("v", int64(-1), int64(0), "storage.kubernetes.io/csiProvisionerIdentity", true)
	f.Add("\xff", int64(1<<62), int64(1<<63-1), "k", true)
	f.Fuzz(func(t *testing.T, id string, size, required int64, key string, content bool) {
		c := minimalCreation()
		c.Plan.Request.CapacityRange.RequiredBytes = max(required, 0)
		if content {
			c.Plan.Request.VolumeContentSource = &csi.VolumeContentSource{}
		}
		resp := &csi.CreateVolumeResponse{Volume: &csi.Volume{VolumeId: id, CapacityBytes: size, VolumeContext: map[string]string{key: "v"}}}
		before := proto.Clone(resp)
		pv, _, err := c.Settings.NewPV(c.Plan, resp, nil)
		if !proto.Equal(before, resp) {
			t.Error("the response has changed")
		}
		if err != nil {
			return
		}
		if content {
			t.Error("no error for the missing content source")
		}
		if pv.Spec.CSI.VolumeHandle == "" || pv.Spec.Capacity.Storage().Value() < c.Plan.Request.GetCapacityRange().GetRequiredBytes() {
			t.Errorf("handle %q and size %s for %d requested", pv.Spec.CSI.VolumeHandle, pv.Spec.Capacity.Storage(), required)
		}
		if pv.Spec.CSI.VolumeAttributes[key] != "v" {
			t.Errorf("attributes %v without %q of the volume context", pv.Spec.CSI.VolumeAttributes, key)
		}
	})
}
