package operations

import (
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// hold begins an operation and ends it with a record that stays for three minutes.
func (p *process) hold(uid string) time.Time {
	p.t.Helper()
	p.begin(uid)
	until := time.Now().Add(3 * time.Minute)
	p.EndAt(operation(uid).Claim.UID, until)
	synctest.Wait()
	return until
}

func (a *api) wantFinished(t *testing.T, until time.Time) {
	t.Helper()
	records, err := (Reader{}).ListByLabel(t.Context(), a, testDriver)
	if err != nil || len(records) != 1 || !records[0].Finished() || !records[0].EndsAt().Equal(until) {
		t.Errorf("listed %+v, %v; want one record that is finished and ends at %s", records, err, until)
	}
}

func TestOnlyItsOwnVolumeWaitsForAnOperation(t *testing.T) {
	withProcess(t, func(t *testing.T, _ *api, p *process) {
		p.begin("a")
		for _, when := range []string{"open", "finished"} {
			if p.ClearForDeletion("a", "pvc-a") || !p.ClearForDeletion("a", "earlier") {
				t.Errorf("%s: want that only the volume of the operation waits", when)
			}
			p.EndAt("a", time.Now().Add(time.Minute))
		}
		pass(time.Minute - time.Second)
		p.changed()
		pass(time.Second)
		if len(p.changed()) == 0 || !p.ClearForDeletion("a", "pvc-a") {
			t.Error("the waiting deletion was not woken")
		}
	})
}

func TestFinishedRecordSurvivesRestarts(t *testing.T) {
	withProcess(t, func(t *testing.T, a *api, p *process) {
		until := p.hold("a")
		for _, identity := range []string{"second", "third"} {
			a.wantFinished(t, until)
			pass(time.Minute)
			p.stop()
			p = start(t, a, identity, nil)
			endsAt := p.adopted().Progress.EndsAt
			if !endsAt.Equal(until) {
				t.Fatalf("recovered with EndsAt %s, want %s", endsAt, until)
			}
			p.EndAt("a", endsAt)
			synctest.Wait()
			if p.mayDelete("a") {
				t.Error("the deletion is not held back")
			}
		}
		pass(time.Until(until))
		a.wantContent(t, map[string]string{slot0: ""})
	})
}

func TestFinishedRecordOfAnotherProcessDelaysTheDeletion(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		until := start(t, a, "other", withoutElection).hold("a")
		p := start(t, a, "me", withoutElection)
		synctest.Wait()
		p.VolumeSaved("pvc-a")
		pass(time.Until(until) - time.Second)
		a.wantFinished(t, until)
		if p.mayDelete("a") {
			t.Error("the deletion is not held back")
		}
		pass(time.Second)
		if !p.mayDelete("a") {
			t.Error("the deletion is still held back")
		}
	})
}

func TestFinishedRecordIsEndedByHand(t *testing.T) {
	for name, end := range map[string]func(*api){
		"deleted": func(a *api) { a.remove(slot0) },
		"forgotten": func(a *api) {
			a.change(slot0, func(l *coordinationv1.Lease) { l.Annotations[wellknown.AnnForgetOperation] = "true" })
		},
	} {
		inBubble(t, name, func(t *testing.T, a *api) {
			p := start(t, a, "me", nil)
			p.hold("a")
			if p.mayDelete("a") {
				t.Error("the deletion is not held back")
			}
			end(a)
			pass(renewEvery)
			if len(p.changed()) == 0 || !p.mayDelete("a") || a.content()[slot0] != "" {
				t.Errorf("the deletion is still held back, the Leases contain %v", a.content())
			}
		})
	}
}
