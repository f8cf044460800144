package operations

import (
	"errors"
	"fmt"
	"math"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// manyRecords is enough for a round of renewals to take 80 seconds.
const manyRecords = 400

// withManyRecords starts a process with the operations 0, 1 and so on, and lets each be renewed once.
func withManyRecords(t *testing.T, a *api, change func(*Config)) *process {
	t.Helper()
	p := start(t, a, "me", change)
	for i := range manyRecords {
		p.begin(fmt.Sprint(i))
	}
	pass(2 * time.Minute)
	a.counts()
	return p
}

// rewriteFirst waits until the record of operation 0 was renewed 40 seconds ago, calls meanwhile, and
// returns the result of Rewrite.
func (p *process) rewriteFirst(a *api, meanwhile func()) Status {
	deadline := time.Now().Add(3 * time.Minute)
	for time.Since(a.lease(slot0).Spec.RenewTime.Time).Round(time.Second) != 40*time.Second {
		if time.Now().After(deadline) {
			p.t.Fatal("the renewal of the record isn't slowed")
		}
		pass(time.Second)
	}
	meanwhile()
	a.counts()
	return p.Rewrite(p.t.Context(), operation("0"))
}

func TestManyRecordsAreRenewedInTurn(t *testing.T) {
	inBubble(t, "by a leader", func(t *testing.T, a *api) {
		p := withManyRecords(t, a, nil)
		for range 20 {
			pass(10 * time.Second)
			if updates := a.counts()["update"]; updates < 45 || updates > 55 {
				t.Fatalf("%d renewals in ten seconds, want about 50", updates)
			}
			for _, number := range []int{0, manyRecords / 2, manyRecords - 1} {
				record := Record{Lease: a.lease(p.cfg.names().leaseName(number))}
				if age := time.Since(record.Lease.Spec.RenewTime.Time); age > record.RenewedWithin() || !heldAt(record, time.Now()) {
					t.Fatalf("record %d is %s old, and promises a renewal within %s", number, age, record.RenewedWithin())
				}
			}
		}
	})

	inBubble(t, "not if the operation has finished", func(t *testing.T, a *api) {
		p := withManyRecords(t, a, nil)
		p.EndAt("0", time.Now().Add(3*time.Minute))
		pass(time.Second)
		if within := (Record{Lease: a.lease(slot0)}).RenewedWithin(); within != renewEvery {
			t.Errorf("it is renewed within %s", within)
		}
	})

	inBubble(t, "not after the others have ended", func(t *testing.T, a *api) {
		p := withManyRecords(t, a, nil)
		for i := range manyRecords {
			p.finish(operation(fmt.Sprint(i)).Claim.UID)
		}
		p.begin("new")
		if within := (Record{Lease: p.LeaseOf("new")}).RenewedWithin(); within != renewEvery {
			t.Errorf("it is renewed within %s", within)
		}
	})
}

func TestHeldReadsTheDeclaredDuration(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		p := withManyRecords(t, a, nil)
		p.stop()
		record := Record{Lease: a.lease(slot0)}
		expiry := record.Lease.Spec.RenewTime.Add(110*time.Second + clockMargin)
		if !heldAt(record, expiry) || heldAt(record, expiry.Add(time.Second)) {
			t.Errorf("a Lease of %d seconds isn't held until %s", *record.Lease.Spec.LeaseDurationSeconds, expiry)
		}
	})
}

func TestSlowedRecordIsReadBeforeACall(t *testing.T) {
	inBubble(t, "once in 30 seconds", func(t *testing.T, a *api) {
		p := withManyRecords(t, a, nil)
		first := p.rewriteFirst(a, func() {})
		second := p.Rewrite(t.Context(), operation("0"))
		if got := a.counts(); first.State != Recorded || second.State != Recorded || got["get"] != 1 || len(got) != 1 {
			t.Errorf("%+v and %+v with the requests %v, want Recorded with one read", first, second, got)
		}
	})

	for name, end := range map[string]func(*api){
		"annotated": func(a *api) {
			a.change(slot0, func(l *coordinationv1.Lease) { l.Annotations[wellknown.AnnForgetOperation] = "true" })
		},
		"deleted": func(a *api) { a.remove(slot0) },
	} {
		inBubble(t, name, func(t *testing.T, a *api) {
			p := withManyRecords(t, a, nil)
			if got := p.rewriteFirst(a, func() { end(a) }); got.State != Forgotten {
				t.Errorf("%+v, want Forgotten", got)
			}
		})
	}

	inBubble(t, "or written if that is refused", func(t *testing.T, a *api) {
		p := withManyRecords(t, a, nil)
		refusal := apierrors.NewForbidden(coordinationv1.Resource("leases"), slot0, errors.New("no"))
		got := p.rewriteFirst(a, func() { a.failVerbs(refusal, "get") })
		if renewed := a.lease(slot0).Spec.RenewTime.Time; got.State != Recorded || time.Since(renewed) > time.Second {
			t.Errorf("%+v with a Lease from %s ago", got, time.Since(renewed))
		}
		if p.metric("operation_leases_enabled") != 1 {
			t.Error("a refused read has turned crash safety off")
		}
	})
}

func TestRenewalsWithoutLeaderElection(t *testing.T) {
	inBubble(t, "are five a second with the most records", func(t *testing.T, a *api) {
		p := start(t, a, "me", withoutElection)
		for i := range maxLeases {
			p.begin(fmt.Sprint(i))
		}
		pass(time.Minute)
		a.counts()

		const seconds = 400 // a whole round
		pass(seconds * time.Second)
		if rate := float64(a.counts()["update"]) / seconds; math.Round(rate) != 5 {
			t.Errorf("%.1f renewals a second, want 5", rate)
		}
	})

	inBubble(t, "keep another process waiting until they stop", func(t *testing.T, a *api) {
		const records = 2 * manyRecords // A round outlasts an ordinary Lease and the next search.
		p := start(t, a, "me", withoutElection)
		for i := range records {
			p.begin(fmt.Sprint(i))
		}

		other := start(t, a, "other", withoutElection)
		pass(4 * time.Minute)
		if taken := len(other.took()); taken != 0 {
			t.Fatalf("%d operations were taken from a live process", taken)
		}

		p.stop()
		pass(records*renewalSpacing + renewalGrace + clockMargin + leaseDuration)
		if taken := len(other.took()); taken != records {
			t.Errorf("%d operations were taken from the dead process, want %d", taken, records)
		}
	})

	inBubble(t, "don't hide a takeover from the next call", func(t *testing.T, a *api) {
		p := withManyRecords(t, a, withoutElection)
		other := start(t, a, "other", withoutElection)
		takeOver := func() {
			other.record("0")
			pass(time.Second)
		}
		if got := p.rewriteFirst(a, takeOver); got.State != Lost {
			t.Errorf("%+v, want Lost", got)
		}
	})
}

func heldAt(record Record, asOf time.Time) bool {
	record.AsOf = asOf
	return record.Held()
}
