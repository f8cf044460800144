package deletions

import (
	"testing"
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
	withPV := provisioning.Volume{Handle: "disk", PV: &corev1.PersistentVolume{}}
	withoutPV := provisioning.Volume{Handle: "disk"}
	noAnswer := status.Error(codes.DeadlineExceeded, "no answer")
	refusal := status.Error(codes.FailedPrecondition, "in use")
	call := func(v provisioning.Volume, sent bool, err error) func(*Tracker, pvOrClaimUID) {
		return func(tracker *Tracker, uid pvOrClaimUID) {
			tracker.Begin(uid, v)
			tracker.End(uid, sent, err)
		}
	}

	names := map[phase]string{finished: "finished", inherited: "inherited", repeating: "repeating", settling: "settling"}
	from := []phase{finished, inherited, repeating, settling}
	for name, tc := range map[string]struct {
		event func(*Tracker, pvOrClaimUID)
		to    []phase
	}{
		"success":                {call(withPV, true, nil), []phase{finished, finished, finished, finished}},
		"no answer":              {call(withPV, true, noAnswer), []phase{repeating, repeating, repeating, repeating}},
		"no answer without a PV": {call(withoutPV, true, noAnswer), []phase{settling, settling, settling, settling}},
		"refusal":                {call(withPV, true, refusal), []phase{finished, settling, settling, settling}},
		"not sent":               {call(withPV, false, nil), from},
		"Missed":                 {(*Tracker).Missed, []phase{finished, inherited, settling, settling}},
		"Idle":                   {(*Tracker).Idle, []phase{finished, finished, settling, settling}},
		"Forget":                 {(*Tracker).Forget, []phase{finished, finished, settling, settling}},
	} {
		for i, before := range from {
			d := &deletion{volume: withPV, phase: before, settlesAt: time.Now().Add(time.Hour)}
			var tracker Tracker
			tracker.add(uid, d)

			tc.event(&tracker, uid)
			if d.phase != tc.to[i] {
				t.Errorf("%s leads from %s to %s, want %s", name, names[before], names[d.phase], names[tc.to[i]])
			}
		}
	}
}
