package provisioning

import (
	"errors"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
)

// names returns the names of the actions.
func names(actions []Action) (all []string) {
	for _, action := range actions {
		all = append(all, nameOf(action))
	}
	return all
}

// The model does not cover these transitions, the order of the actions, and times.
func TestStep(t *testing.T) {
	t.Parallel()
	now := time.Unix(5000, 0)
	op := Operation{Plan: modelPlan, Recorded: true}
	bound := &corev1.PersistentVolumeClaim{Spec: corev1.PersistentVolumeClaimSpec{VolumeName: "pv"}}
	orphaned := op
	orphaned.Progress.OrphanedSince = now
	refused := op
	refused.Progress.CutOff = true
	unanswered := op
	unanswered.Calls = Calls{Unanswered: true, mayRunSince: now}
	busy := status.Error(codes.Aborted, "busy")
	for name, tc := range map[string]struct {
		state State
		in    Input
		want  State
		acts  []string
	}{
		"an operation of an earlier process replaces one without a call": {
			Beginning{Plan: modelPlan}, Recovered{Plan: modelPlan},
			Uncertain{Operation{Plan: modelPlan, Calls: unknownCalls(now), Recorded: true, Recovered: true, BusySince: now, Progress: Progress{Open: true}}},
			[]string{"ReleaseSource"},
		},
		"a record may be outdated even without versions": {
			nil, Recovered{Plan: modelPlan, Takeover: Takeover{At: now}},
			Uncertain{Operation{Plan: modelPlan, Calls: unknownCalls(now), Recorded: true, Recovered: true, BusySince: now, Progress: Progress{Open: true}, recordUnchecked: true}},
			[]string{"ReleaseSource"},
		},
		"a finished operation is not repeated, even without its PersistentVolume": {
			nil, Recovered{Plan: modelPlan, Progress: Progress{CutOff: true, EndsAt: now}}, nil, []string{"EndOperation", "ReleaseSource"},
		},
		"a second volume of the claim is deleted": {Unsaved{Operation: op, PV: modelPV}, VolumeExtra{errSome}, Unsaved{Operation: orphaned, PV: modelPV}, []string{"DeleteVolume"}},
		"the operation ends before the event is recorded": {
			Unsaved{Operation: op, PV: modelPV}, PVExists{Name: "pv", Claim: modelClaim}, Saved{Claim: modelClaim, PV: "pv"}, []string{"EndOperation", "RecordEvent", "ReleaseSource"},
		},
		"a bound claim is queued again": {
			Unsaved{Operation: op, PV: modelPV}, PVExists{Name: "pv", Claim: bound}, Saved{Claim: modelClaim, PV: "pv"}, []string{"EndOperation", "RecordEvent", "Requeue", "ReleaseSource"},
		},
		"the PersistentVolume of a deleted claim is refused for less than a minute": {
			Unsaved{Operation: op, PV: modelPV, RefusedSince: now.Add(time.Second - maxRefusal)}, PVRefused{Err: errSome, Unwanted: true},
			Unsaved{Operation: refused, PV: modelPV, RefusedSince: now.Add(time.Second - maxRefusal)}, []string{"RecordEvent", "Requeue"},
		},
		"the PersistentVolume of a deleted claim is refused for a minute": {
			Unsaved{Operation: op, PV: modelPV, RefusedSince: now.Add(-maxRefusal)}, PVRefused{Err: errSome, Unwanted: true},
			Unsaved{Operation: refused, PV: modelPV, RefusedSince: now.Add(-maxRefusal)}, []string{"RecordEvent", "DeleteVolume"},
		},
		"the PersistentVolume of an existing claim is refused": {
			Unsaved{Operation: op, PV: modelPV, RefusedSince: now.Add(-maxRefusal)}, PVRefused{Err: errSome}, Unsaved{Operation: refused, PV: modelPV}, []string{"RecordEvent", "Requeue"},
		},
		"the driver is busy": {
			Creating{unanswered}, Failed{Claim: modelClaim, Err: busy, Call: &Call{Start: now, Outcome: outcome.Background, Code: codes.Aborted}},
			Uncertain{Operation{Plan: modelPlan, Recorded: true, Calls: Calls{Unanswered: true, mayRunSince: now, driverIdle: true}, BusySince: now, Progress: Progress{Open: true}}}, []string{"RecordEvent", "Requeue"},
		},
		"a stuck operation was reported less than five minutes ago": {
			Uncertain{Operation{Plan: modelPlan, ReportedAt: now.Add(time.Second - reportStuckEvery)}}, Stuck{"c"},
			Uncertain{Operation{Plan: modelPlan, ReportedAt: now.Add(time.Second - reportStuckEvery)}}, []string{"Requeue"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got, actions := machine.Step(tc.state, tc.in, now)
			if got != tc.want {
				t.Errorf("state\n%+v, want\n%+v", got, tc.want)
			}
			if diff := cmp.Diff(tc.acts, names(actions)); diff != "" {
				t.Errorf("actions (-want +got):\n%s", diff)
			}
		})
	}
}

// If a volume may exist, only these inputs can end the operation: a final answer, the PersistentVolume, the deletion of the volume, and an
// administrator.
func TestStepKeepsOutstandingOperations(t *testing.T) {
	t.Parallel()
	op := Operation{Plan: modelPlan, Recorded: true, Calls: Calls{Unanswered: true, MayBeRunning: true}}
	for _, state := range []State{Creating{op}, Uncertain{op}, Unsaved{Operation: op, PV: modelPV, Handle: "h"}} {
		for _, in := range []Input{
			Planned{modelPlan}, Ignored{Claim: modelClaim}, NotNeeded{}, Recorded{}, Withdrawn{}, Recovered{Plan: modelPlan},
			Failed{Claim: modelClaim, Err: errors.New("not sent"), Deleted: true}, Interrupted{}, Stuck{"c"}, NodeUnset{Removed: true},
			PVRefused{Err: errSome}, VolumeDeleted{errSome},
		} {
			if next, actions := machine.Step(state, in, epoch); !Outstanding(next) {
				t.Errorf("%s after %s: %s with %q", nameOf(state), nameOf(in), nameOf(next), names(actions))
			}
		}
	}
}
