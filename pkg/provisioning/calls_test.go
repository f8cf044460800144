package provisioning

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
)

// When an operation ends, after calls at these seconds. The spacing is 10 seconds.
func TestCalls(t *testing.T) {
	t.Parallel()
	answer := func(code codes.Code) error { return status.Error(code, "answer") }
	final, unavailable, aborted := answer(codes.Internal), answer(codes.Unavailable), answer(codes.Aborted)
	type calls map[int]error
	const open, ended, reported = "open", "ended", "reported"
	for name, tc := range map[string]struct {
		calls            calls
		living, orphaned string
	}{
		"a final error of the first call":       {calls{0: final}, ended, ended},
		"AlreadyExists of the first call":       {calls{0: answer(codes.AlreadyExists)}, ended, ended},
		"ResourceExhausted of the first call":   {calls{0: answer(codes.ResourceExhausted)}, ended, ended},
		"a timeout":                             {calls{0: errTimeout}, open, open},
		"a timeout, early final errors":         {calls{0: errTimeout, 10: final, 20: final, 29: final}, open, open},
		"a timeout, a late final error":         {calls{0: errTimeout, 29: final, 30: final}, open, reported},
		"a second timeout":                      {calls{0: errTimeout, 20: errTimeout, 49: final}, open, open},
		"Unavailable does not prolong the wait": {calls{0: errTimeout, 29: unavailable, 30: final}, open, reported},
		"Unavailable does not shorten the wait": {calls{0: errTimeout, 1: unavailable, 2: final}, open, open},
		"Unavailable, a final error":            {calls{0: unavailable, 1: final}, open, reported},
		"Unavailable, AlreadyExists":            {calls{0: unavailable, 1: answer(codes.AlreadyExists)}, open, reported},
		"Unavailable, ResourceExhausted":        {calls{0: unavailable, 1: answer(codes.ResourceExhausted)}, open, reported},
		"Aborted, an early final error":         {calls{0: aborted, 29: final}, open, open},
		"Aborted, a late final error":           {calls{0: aborted, 30: final}, open, reported},
		"Unauthenticated says nothing":          {calls{0: unavailable, 99: answer(codes.Unauthenticated)}, open, open},
		"PermissionDenied says nothing":         {calls{0: unavailable, 99: answer(codes.PermissionDenied)}, open, open},
	} {
		for orphaned, want := range map[bool]string{false: tc.living, true: tc.orphaned} {
			op, isOpen := Operation{Plan: modelPlan}, true
			var actions []Action
			for _, second := range slices.Sorted(maps.Keys(tc.calls)) {
				at := epoch.Add(time.Duration(second) * time.Second)
				var state State
				state, actions = machine.Step(Creating{op}, failedCall(tc.calls[second], at, orphaned), at)
				op, isOpen = OperationOf(state)
			}
			if isOpen != (want == open) || slices.Contains(names(actions), "Report") != (want == reported) {
				t.Errorf("%s, orphaned %t: open %t with %q, want %s", name, orphaned, isOpen, names(actions), want)
			}
		}
	}
}

func TestCallsWait(t *testing.T) {
	t.Parallel()
	now := time.Unix(1000, 0)
	for name, tc := range map[string]struct {
		p    Calls
		want time.Duration
	}{
		"no unanswered call": {Calls{mayRunSince: now}, 0},
		"just recovered":     {unknownCalls(now), 30 * time.Second},
		"a call 7 s ago":     {unknownCalls(now.Add(-7 * time.Second)), 23 * time.Second},
		"a call long ago":    {unknownCalls(now.Add(-time.Hour)), 0},
	} {
		if got := tc.p.Wait(now, 10*time.Second); got != tc.want {
			t.Errorf("%s: %s, want %s", name, got, tc.want)
		}
	}
}

func TestSpacing(t *testing.T) {
	t.Parallel()
	for timeout, want := range map[time.Duration]time.Duration{10 * time.Second: 10 * time.Second, time.Minute: time.Minute, 10 * time.Hour: time.Minute} {
		m := Machine{CreateTimeout: func(*csi.CreateVolumeRequest) time.Duration { return timeout }}
		if got := m.Spacing(&Plan{}); got != want {
			t.Errorf("with a timeout of %s: %s, want %s", timeout, got, want)
		}
	}
}

// The driver may still be creating the volume, so a request for another topology could create a second one.
func TestErrorWithAReusedSecretKeepsTheRecordedRequest(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for _, reused := range []bool{true, false} {
		refused := Call{Outcome: outcome.Failed, Code: codes.Internal, ReusedSecret: reused}
		op := Operation{Plan: &Plan{}, Calls: unknownCalls(now).after(refused, now)}
		if got := op.mustRepeatRecordedRequest(now); got != reused {
			t.Errorf("with ReusedSecret %v, the request must be repeated: %v", reused, got)
		}
	}
}
