package driver

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
)

func TestCalls(t *testing.T) {
	t.Parallel()
	path := socketFile(t)
	newFake("d").listen(t, path)
	d := connect(t, quiet(t), Config{Address: path, Timeout: time.Minute})
	created, err := d.CreateVolume(quiet(t), &csi.CreateVolumeRequest{Name: "pv-1"})
	if err != nil || created.GetVolume().GetVolumeId() != "vol-pv-1" {
		t.Errorf("CreateVolume: %v, %v", created, err)
	}
	if err := d.DeleteVolume(quiet(t), &csi.DeleteVolumeRequest{VolumeId: "vol-pv-1"}); err != nil {
		t.Errorf("DeleteVolume: %v", err)
	}
	capacity, err := d.GetCapacity(quiet(t), &csi.GetCapacityRequest{})
	if err != nil || capacity.GetAvailableCapacity() != 7 {
		t.Errorf("GetCapacity: %v, %v", capacity, err)
	}
}

// A driver without paging returns all volumes at once, in a response above the default limit of gRPC.
func TestLargeListVolumesResponse(t *testing.T) {
	t.Parallel()
	path := socketFile(t)
	fake := newFake("d")
	fake.volumes = 100_000
	fake.listen(t, path)
	d := connect(t, quiet(t), Config{Address: path, Timeout: time.Minute})
	page, err := d.ListVolumes(quiet(t), &csi.ListVolumesRequest{StartingToken: "a"})
	if err != nil || len(page.GetEntries()) != fake.volumes || page.GetNextToken() != "a+" {
		t.Errorf("%d volumes, token %q, %v", len(page.GetEntries()), page.GetNextToken(), err)
	}
}

func TestCallTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var w wire
		fake := newFake("d")
		fake.create = func(ctx context.Context, _ *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
			<-ctx.Done()
			return nil, status.FromContextError(ctx.Err()).Err()
		}
		fake.delete = func(ctx context.Context, _ *csi.DeleteVolumeRequest) error {
			<-ctx.Done()
			return status.FromContextError(ctx.Err()).Err()
		}
		s := fake.serve(t, w.listen())
		d := connect(t, quiet(t), Config{Address: "/mem", Timeout: 15 * time.Second, Timeouts: Timeouts{Delete: 15 * time.Second}, dial: w.dial})
		advice := map[string]string{"CreateVolume": "raise --timeout or --create-timeout", "DeleteVolume": "raise --delete-timeout"}
		for name, do := range map[string]func() error{
			"CreateVolume": func() error {
				_, err := d.CreateVolume(quiet(t), &csi.CreateVolumeRequest{Name: "v"})
				return err
			},
			"DeleteVolume": func() error { return d.DeleteVolume(quiet(t), &csi.DeleteVolumeRequest{VolumeId: "v"}) },
		} {
			begin := time.Now()
			err := do()
			if status.Code(err) != codes.DeadlineExceeded || time.Since(begin) != 15*time.Second {
				t.Errorf("%s: %v after %s, want DeadlineExceeded after 15s", name, err, time.Since(begin))
			}
			if !strings.Contains(err.Error(), advice[name]) {
				t.Errorf("%s: %v, want the advice %q", name, err, advice[name])
			}
			if outcome.OfCreate(err, false) != outcome.Background {
				t.Errorf("%s: outcome %s", name, outcome.OfCreate(err, false))
			}
		}
		d.Close()
		s.Stop()
	})
}

func TestTimeouts(t *testing.T) {
	t.Parallel()
	requests := map[string]*csi.CreateVolumeRequest{
		"create":  {},
		"restore": {VolumeContentSource: &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Snapshot{Snapshot: &csi.VolumeContentSource_SnapshotSource{SnapshotId: "s"}}}},
		"clone":   {VolumeContentSource: &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Volume{Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: "v"}}}},
	}
	type seconds map[string]time.Duration
	for name, tc := range map[string]struct {
		timeouts Timeouts
		want     seconds
	}{
		"default":                  {Timeouts{}, seconds{"create": 10, "restore": 10, "clone": 10, "delete": 10, "capacity": 10}},
		"all set":                  {Timeouts{Create: 20 * time.Second, Restore: 60 * time.Second, Clone: 70 * time.Second, Delete: 5 * time.Second}, seconds{"create": 20, "restore": 60, "clone": 70, "delete": 5, "capacity": 10}},
		"only create":              {Timeouts{Create: 20 * time.Second}, seconds{"create": 20, "restore": 10, "clone": 10, "delete": 10, "capacity": 10}},
		"only restore":             {Timeouts{Restore: 60 * time.Second}, seconds{"create": 10, "restore": 60, "clone": 10, "delete": 10, "capacity": 10}},
		"shorter than the default": {Timeouts{Clone: time.Second}, seconds{"create": 10, "restore": 10, "clone": 1, "delete": 10, "capacity": 10}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got, mu := seconds{}, sync.Mutex{}
			note := func(ctx context.Context, kind string) {
				mu.Lock()
				defer mu.Unlock()
				deadline, _ := ctx.Deadline()
				got[kind] = time.Until(deadline).Round(time.Second) / time.Second
			}
			fake := newFake("d")
			fake.create = func(ctx context.Context, req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
				note(ctx, req.GetName())
				return &csi.CreateVolumeResponse{}, nil
			}
			fake.delete = func(ctx context.Context, _ *csi.DeleteVolumeRequest) error {
				note(ctx, "delete")
				return nil
			}
			fake.capacity = func(ctx context.Context) { note(ctx, "capacity") }
			path := socketFile(t)
			fake.listen(t, path)
			d := connect(t, quiet(t), Config{Address: path, Timeout: 10 * time.Second, Timeouts: tc.timeouts})
			for kind, req := range requests {
				req := &csi.CreateVolumeRequest{Name: kind, VolumeContentSource: req.GetVolumeContentSource()}
				if _, err := d.CreateVolume(quiet(t), req); err != nil {
					t.Error(err)
				}
				if got := d.CreateTimeout(req); got != tc.want[kind]*time.Second {
					t.Errorf("CreateTimeout of %s is %s, want %ds", kind, got, tc.want[kind])
				}
			}
			if err := d.DeleteVolume(quiet(t), &csi.DeleteVolumeRequest{VolumeId: "v"}); err != nil {
				t.Error(err)
			}
			if _, err := d.GetCapacity(quiet(t), &csi.GetCapacityRequest{}); err != nil {
				t.Error(err)
			}
			if diff := cmp.Diff(tc.want, got); diff != "" {
				t.Errorf("deadlines (-want +got):\n%s", diff)
			}
		})
	}
}

func TestCallAfterEndOfContext(t *testing.T) {
	t.Parallel()
	path := socketFile(t)
	fake := newFake("d")
	fake.listen(t, path)
	d := connect(t, quiet(t), Config{Address: path, Timeout: time.Minute})
	ctx, cancel := context.WithCancel(quiet(t))
	cancel()
	_, err := d.CreateVolume(ctx, &csi.CreateVolumeRequest{Name: "v"})
	if status.Code(err) != codes.Canceled || outcome.Of(err) != outcome.Unchanged {
		t.Errorf("CreateVolume: %v (%s), want Canceled and Unchanged", err, outcome.Of(err))
	}
	if got := fake.count("CreateVolume"); got != 0 {
		t.Errorf("%d calls, want none", got)
	}
}

// After the loss of the connection during a call the outcome is unknown.
func TestConnectionLostDuringCall(t *testing.T) {
	t.Parallel()
	path := socketFile(t)
	fake := newFake("d")
	begun := make(chan struct{})
	fake.create = func(ctx context.Context, _ *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
		close(begun)
		<-ctx.Done()
		return nil, ctx.Err()
	}
	s := fake.listen(t, path)
	d := connect(t, quiet(t), Config{Address: path, Timeout: time.Minute})
	errs := make(chan error, 1)
	go func() {
		_, err := d.CreateVolume(quiet(t), &csi.CreateVolumeRequest{Name: "v"})
		errs <- err
	}()
	within(t, "CreateVolume", begun)
	s.Stop()
	err := within(t, "the end of the call", errs)
	if status.Code(err) != codes.Unavailable || outcome.OfCreate(err, true) != outcome.Background {
		t.Errorf("%v (%s), want Unavailable and Background", err, outcome.OfCreate(err, true))
	}
	if strings.Contains(err.Error(), "not sent") {
		t.Errorf("error %q says that the call was not sent", err)
	}
}

func TestTooLargeResponse(t *testing.T) {
	t.Parallel()
	path := socketFile(t)
	fake := newFake("d")
	fake.create = func(context.Context, *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
		return &csi.CreateVolumeResponse{Volume: &csi.Volume{VolumeId: strings.Repeat("x", 5<<20)}}, nil
	}
	fake.listen(t, path)
	d := connect(t, quiet(t), Config{Address: path, Timeout: time.Minute})
	_, err := d.CreateVolume(quiet(t), &csi.CreateVolumeRequest{Name: "v"})
	if status.Code(err) != codes.ResourceExhausted {
		t.Errorf("%v, want ResourceExhausted", err)
	}
}

// MayCall is called once before each CreateVolume, DeleteVolume and GetCapacity. Refused calls are not sent and not counted in the metrics.
func TestMayCall(t *testing.T) {
	t.Parallel()
	path := socketFile(t)
	fake := newFake("d")
	fake.listen(t, path)
	var asked int
	var refusal error
	m := NewMetrics()
	d := connect(t, quiet(t), Config{Address: path, Timeout: time.Minute, Metrics: m, MayCall: func() error {
		asked++
		return refusal
	}})
	calls := map[string]func() error{
		"CreateVolume": func() error {
			_, err := d.CreateVolume(quiet(t), &csi.CreateVolumeRequest{Name: "v"})
			return err
		},
		"DeleteVolume": func() error { return d.DeleteVolume(quiet(t), &csi.DeleteVolumeRequest{VolumeId: "v"}) },
		"GetCapacity": func() error {
			_, err := d.GetCapacity(quiet(t), &csi.GetCapacityRequest{})
			return err
		},
	}
	if _, err := d.ListVolumes(quiet(t), &csi.ListVolumesRequest{}); err != nil || asked != 0 {
		t.Errorf("ListVolumes: %v; MayCall was called %d times", err, asked)
	}
	for method, call := range calls {
		asked, refusal = 0, nil
		if err := call(); err != nil || asked != 1 || fake.count(method) != 1 {
			t.Errorf("%s: %v, MayCall was called %d times, sent %d times, want once each", method, err, asked, fake.count(method))
		}
		before := series(t, m)
		refusal = errors.New("not the leader")
		err := call()
		if originOf(err) != notSent || outcome.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "not the leader") {
			t.Errorf("refused %s: %v (%s), want the refusal", method, err, originOf(err))
		}
		if got := fake.count(method); got != 1 {
			t.Errorf("refused %s was sent, %d calls", method, got)
		}
		if diff := cmp.Diff(before, series(t, m)); diff != "" {
			t.Errorf("refused %s is in the metrics (-before +after):\n%s", method, diff)
		}
	}
}

// A postponed call is sent after the wait, except DeleteVolume. The first permission lapses before the call is sent.
func TestAwaitCall(t *testing.T) {
	t.Parallel()
	path := socketFile(t)
	fake := newFake("d")
	fake.listen(t, path)
	var waits int
	var lost error
	d := connect(t, quiet(t), Config{
		Address: path, Timeout: time.Minute,
		MayCall: func() error {
			if waits > 0 {
				return errors.New("the lease is too old")
			}
			return nil
		},
		AwaitCall: func(context.Context) error { waits--; return lost },
	})
	waits = 2
	if _, err := d.CreateVolume(quiet(t), &csi.CreateVolumeRequest{Name: "v"}); err != nil || waits != 0 || fake.count("CreateVolume") != 1 {
		t.Errorf("CreateVolume: %v, %d waits left, sent %d times", err, waits, fake.count("CreateVolume"))
	}
	waits = 2
	if _, err := d.GetCapacity(quiet(t), &csi.GetCapacityRequest{}); err != nil || waits != 0 {
		t.Errorf("GetCapacity: %v, %d waits left", err, waits)
	}
	waits = 1
	err := d.DeleteVolume(quiet(t), &csi.DeleteVolumeRequest{VolumeId: "v"})
	if !errors.Is(err, outcome.ErrPostponed) || waits != 0 || fake.count("DeleteVolume") != 0 {
		t.Errorf("DeleteVolume: %v, %d waits left, sent %d times; want it postponed", err, waits, fake.count("DeleteVolume"))
	}
	waits, lost = 10, errors.New("lost")
	if _, err := d.CreateVolume(quiet(t), &csi.CreateVolumeRequest{Name: "v"}); !errors.Is(err, outcome.ErrPostponed) || waits != 9 {
		t.Errorf("CreateVolume without the lease: %v, %d waits left", err, waits)
	}
}
