package deletions

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// TestTableOfPhases checks the table in the comment of the type phase, through the Tracker's methods.
func TestTableOfPhases(t *testing.T) {
	t.Parallel()
	const uid = "uid"
	withPV := provisioning.BackingVolume{Handle: "disk", PV: &corev1.PersistentVolume{}}
	withoutPV := provisioning.BackingVolume{Handle: "disk"}
	noAnswer := status.Error(codes.DeadlineExceeded, "no answer")
	refusal := status.Error(codes.FailedPrecondition, "in use")
	call := func(v provisioning.BackingVolume, sent bool, err error) func(*Tracker, pvOrClaimUID) {
		return func(tracker *Tracker, uid pvOrClaimUID) {
			tracker.Begin(uid, v)
			tracker.End(uid, sent, err)
		}
	}

	sentAt := time.Now()
	inherit := func(tracker *Tracker, uid pvOrClaimUID) { tracker.Inherit(uid, withPV, sentAt) }
	confirm := func(tracker *Tracker, uid pvOrClaimUID) { tracker.Confirmed(uid, sentAt) }

	names := map[phase]string{finished: "finished", inherited: "inherited", stamped: "stamped", repeating: "repeating", settling: "settling"}
	from := []phase{finished, inherited, stamped, repeating, settling}
	for name, tc := range map[string]struct {
		event func(*Tracker, pvOrClaimUID)
		to    []phase
	}{
		"success":                {call(withPV, true, nil), []phase{finished, finished, finished, finished, finished}},
		"no answer":              {call(withPV, true, noAnswer), []phase{repeating, repeating, repeating, repeating, repeating}},
		"no answer without a PV": {call(withoutPV, true, noAnswer), []phase{settling, settling, settling, settling, settling}},
		"refusal":                {call(withPV, true, refusal), []phase{finished, settling, settling, settling, settling}},
		"not sent":               {call(withPV, false, nil), from},
		"Inherit":                {inherit, []phase{stamped, stamped, stamped, repeating, settling}},
		"Confirmed":              {confirm, []phase{finished, inherited, finished, repeating, settling}},
		"Delayed":                {(*Tracker).Delayed, []phase{finished, inherited, stamped, settling, settling}},
		"Missed":                 {(*Tracker).Missed, []phase{finished, inherited, stamped, settling, settling}},
		"Idle":                   {(*Tracker).Idle, []phase{finished, finished, stamped, settling, settling}},
		"Forget":                 {(*Tracker).Forget, []phase{finished, finished, stamped, settling, settling}},
	} {
		for i, before := range from {
			d := &deletion{volume: withPV, phase: before, settlesAt: time.Now().Add(time.Hour)}
			var tracker Tracker
			tracker.Start()
			tracker.add(uid, d)

			tc.event(&tracker, uid)
			if d.phase != tc.to[i] {
				t.Errorf("%s leads from %s to %s, want %s", name, names[before], names[d.phase], names[tc.to[i]])
			}
		}
	}
}

func TestHoldIsNotCutShort(t *testing.T) {
	t.Parallel()
	pv := &corev1.PersistentVolume{UID: "uid"}
	v := provisioning.BackingVolume{Name: "pv", Handle: "disk", PV: pv}
	for name, story := range map[string]func(*Tracker){
		"by an older stamp that a lagging cache shows": func(tracker *Tracker) {
			tracker.Inherit(pv.UID, v, time.Now().Add(-time.Second))
			tracker.Inherit(pv.UID, v, time.Now().Add(-2*time.Minute))
		},
		"by the removal of a PV that this process has stamped": func(tracker *Tracker) {
			tracker.Inherit(pv.UID, v, time.Now().Add(-time.Second))
			tracker.Stamp(pv)
			tracker.Confirmed(pv.UID, time.Now())
		},
		"by an attempt that sends no call": func(tracker *Tracker) {
			tracker.Expect(pv.UID, v)
			tracker.Begin(pv.UID, v)
			tracker.End(pv.UID, false, nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var tracker Tracker
				tracker.Start()
				story(&tracker)
				if _, until := tracker.Await("claim", v, nil, func(claimUID) {}); time.Until(until) != MaxHold {
					t.Errorf("the PVC waits until %s, want %s from now", until, MaxHold)
				}
			})
		})
	}
}
