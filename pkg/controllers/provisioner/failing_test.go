package provisioner

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// The gauges hold between attempts, however far apart, and fall when the trouble ends.
func TestGaugesOfWhatFailsNow(t *testing.T) {
	t.Parallel()
	refuse := func(w *world) { w.driver.answers(slices.Repeat([]answer{{code: codes.InvalidArgument}}, 100)...) }
	for name, tc := range map[string]struct {
		begin, end       func(w *world)
		failing, unsaved int
	}{
		"a refused claim that succeeds":   {begin: refuse, end: func(w *world) { w.driver.answers(); w.pass(time.Hour) }, failing: 1},
		"a refused claim that is deleted": {begin: refuse, end: func(w *world) { w.remove(w.live("c")) }, failing: 1},
		"a refused PersistentVolume": {
			begin: func(w *world) { w.api.failing(refuseNewPVs) }, end: func(w *world) { w.api.failing(nil); w.pass(saveRetryMax) },
			unsaved: 1,
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				want := func(failing, unsaved int) {
					t.Helper()
					f := w.c.failing
					if a, b := f.classes(false), f.classes(true); len(a) != failing || len(b) != unsaved {
						t.Fatalf("failing are %q and unsaved %q, want %d and %d", a, b, failing, unsaved)
					}
				}
				tc.begin(w)
				w.claim("c")
				for range 10 {
					w.pass(time.Minute)
					want(tc.failing, tc.unsaved)
				}
				tc.end(w)
				w.pass(time.Second)
				want(0, 0)
			})
		})
	}
}

func TestFailuresEndWithoutAnAttempt(t *testing.T) {
	t.Parallel()
	claims := map[types.UID]*corev1.PersistentVolumeClaim{}
	f := &failing{claim: func(uid types.UID) *corev1.PersistentVolumeClaim { return claims[uid] }, byUID: map[types.UID]failure{}}
	claim := fixture.Claim("c").UID("u").SelectedNode("n").Obj()
	claims["u"] = claim
	f.add(claim, provisioning.ReasonNoCapacity)
	delete(claim.Annotations, wellknown.AnnSelectedNode)
	last := f.byUID["u"]
	if f.hasEnded("u", last) {
		t.Error("a claim stops failing as soon as it is rescheduled")
	}
	if last.lastAt = last.lastAt.Add(-2 * keepAfterReschedule); !f.hasEnded("u", last) {
		t.Error("a claim that gets no other node fails for ever")
	}
}

func TestEndedFailureDoesNotReturnWithItsNode(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.put(fixture.Class("late").Provisioner(driverName).WaitForFirstConsumer().Obj())
		claim := fixture.Claim("c").UID("u").Class("late").For(driverName)
		w.apply(claim)
		w.c.failing.add(claim.SelectedNode("n").Obj(), provisioning.ReasonNoCapacity)
		w.pass(time.Hour)

		w.remove(fixture.Class("late").Obj()) // The next attempt fails too.
		w.pass(time.Second)
		w.apply(claim)
		if age := time.Since(w.c.failing.since("u")); age > time.Minute {
			t.Errorf("the claim has been failing for %s, want a new failure", age)
		}
	})
}

func TestServedClaimIsNotRememberedAsFailing(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.api.failing(refuseNewPVs)
		claim := w.claim("c")
		w.pass(time.Second)
		if w.c.failing.since(claim.UID).IsZero() {
			t.Fatal("the claim isn't failing")
		}

		w.api.failing(nil)
		w.pass(saveRetryMax)
		if since := w.c.failing.since(claim.UID); !since.IsZero() {
			t.Errorf("the claim has its PV, and has been failing since %s", since)
		}
	})
}
