package provisioner

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// pvPolicy rejects PersistentVolumes, and counts the requests.
type pvPolicy struct {
	creates, claimReads atomic.Int32
	// allowsOthers limits the policy to the claims of rejectCrowd.
	allowsOthers atomic.Bool
}

// rejectCrowd creates claims whose PersistentVolumes are rejected, and waits until the burst is used up.
func (w *world) rejectCrowd(claims int) *pvPolicy {
	w.silent = true
	w.restart()

	policy := &pvPolicy{}
	w.api.failing(func(verb, resource, name string) error {
		switch verb + " " + resource {
		case "get persistentvolumeclaims":
			policy.claimReads.Add(1)
		case "create persistentvolumes":
			policy.creates.Add(1)
		}
		if policy.allowsOthers.Load() && !strings.Contains(name, "crowd") {
			return nil
		}
		return refuseWrites("persistentvolumes")(verb, resource, name)
	})

	for i := range claims {
		w.claim(fmt.Sprint("crowd-", i))
	}
	w.pass(10 * time.Second)
	return policy
}

func TestRejectedPVsShareALimitThatSuccessesDoNotUse(t *testing.T) {
	inWorld(t, withoutRecords, func(t *testing.T, w *world) {
		const claims = 1000
		policy := w.rejectCrowd(claims)
		policy.creates.Store(0)
		policy.claimReads.Store(0)
		w.pass(time.Minute)

		if creates := policy.creates.Load(); creates < 290 || creates > 310 {
			t.Errorf("%d creates in a minute, want five a second", creates)
		}
		if reads := policy.claimReads.Load(); reads > 0 {
			t.Errorf("%d reads of claims that the cache shows as wanted", reads)
		}

		w.api.failing(nil)
		w.pass(2 * time.Second)
		if saved := len(w.events.having("ProvisioningSucceeded")); saved != claims {
			t.Errorf("%d of %d are saved after the repair", saved, claims)
		}
	})
}

func TestRejectedPVsTakeTurnsWithOthers(t *testing.T) {
	t.Parallel()
	for name, claim := range map[string]*fixture.ClaimBuilder{
		"another class":     fixture.Claim("c").Class("other"),
		"another namespace": fixture.Claim("c").Class("fast").Namespace("other"),
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, withoutRecords, func(t *testing.T, w *world) {
				w.put(fixture.Class("other").Provisioner(driverName).Obj())
				policy := w.rejectCrowd(100)
				w.put(claim.UID("uid-of-c").For(driverName).Obj())
				w.pass(3 * time.Second)

				policy.allowsOthers.Store(true)
				w.pass(3 * time.Second)
				if w.pv(pvOfC) == nil {
					t.Error("the PersistentVolume waits behind the rejected ones")
				}
			})
		})
	}
}

func TestStopDoesNotWaitForTheLimitOnRejectedPVs(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		const claims = 50
		policy := w.rejectCrowd(claims)
		policy.creates.Store(0)

		w.term(2 * time.Second)
		if creates := policy.creates.Load(); creates < claims {
			t.Errorf("%d of %d PersistentVolumes had their last try", creates, claims)
		}
	})
}

func TestExemptNamespaceWaitsForOnlyOneTurn(t *testing.T) {
	inWorld(t, withoutRecords, func(t *testing.T, w *world) {
		const namespaces, exempt = 300, 20
		policy := w.rejectCrowd(0)
		apply := func(name, namespace string) {
			w.put(fixture.Claim(name).Namespace(namespace).UID("uid-of-" + name).Class("fast").For(driverName).Obj())
		}
		for i := range namespaces {
			apply(fmt.Sprint("crowd-", i), fmt.Sprint("team-", i))
		}
		for i := range exempt {
			apply(fmt.Sprint("c-", i), "exempt")
		}
		w.pass(2 * time.Minute)

		policy.allowsOthers.Store(true)
		policy.creates.Store(0)
		const seconds = namespaces/failedSavesPerSecond + 5
		w.pass(seconds * time.Second)

		w.wantTold(exempt, "ProvisioningSucceeded")
		if rejected := policy.creates.Load() - exempt; rejected > (seconds+1)*failedSavesPerSecond {
			t.Errorf("%d rejections in %d seconds", rejected, seconds)
		}
	})
}
