package operations

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// After a crash the next process finds all recorded operations that have not ended, whatever requests failed. Leases of ended
// operations are cleared eventually.
func TestCrashes(t *testing.T) {
	t.Parallel()
	for seed := range uint64(40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { crash(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

// poll is Begin, but encodes only a new operation. Begin would encode a known one too, and drop the result.
func (p *process) poll(claim types.UID) Status {
	p.Store.mu.Lock()
	e := p.entries[claim]
	p.Store.mu.Unlock()
	if e == nil {
		return p.Begin(operation(string(claim)))
	}
	status, _ := p.advance(e, true, time.Now())
	return status
}

func crash(t *testing.T, random *rand.Rand) {
	a := newAPI()
	a.latency = 7 * time.Millisecond
	faults := rand.New(rand.NewPCG(random.Uint64(), 1)) // guarded by the lock of the API
	inject := func(_, name string) fault {
		a.mu.Lock()
		defer a.mu.Unlock()
		switch faults.IntN(12) {
		case 0:
			return fault{err: errAway}
		case 1:
			return fault{err: errAway, done: true}
		case 2:
			return fault{err: apierrors.NewTooManyRequests("later", 1)}
		case 3:
			return fault{before: func() {
				if lease := a.lease(name); lease != nil && lease.Annotations[wellknown.AnnOperation] != "" {
					a.change(name, func(l *coordinationv1.Lease) { l.Labels["touched"] = "yes" })
				}
			}}
		}
		return fault{}
	}
	mayRun := map[types.UID]bool{} // claims for which the driver may have been called
	names := 0
	for life := range 6 {
		a.setFail(inject)
		p := start(t, a, fmt.Sprint("life", life), nil)
		asked := map[types.UID]bool{}
		for range 60 {
			pass(time.Duration(random.IntN(60)) * time.Millisecond)
			for _, uid := range p.took() {
				mayRun[uid], asked[uid] = true, true
			}
			for uid := range asked {
				switch p.poll(uid).State {
				case Recorded:
					mayRun[uid] = true
				case Waiting, Recovered:
				case Unprotected, Lost, Forgotten:
					t.Fatalf("%s: the only process has lost the operation", uid)
				}
			}
			if random.IntN(2) == 0 {
				names++
				asked[types.UID(fmt.Sprint("c", names))] = true
			}
			for uid := range asked {
				if random.IntN(6) == 0 && mayRun[uid] {
					p.End(uid)
					delete(asked, uid)
					delete(mayRun, uid)
				}
			}
		}
		p.stop()
		said := map[string]bool{}
		for _, uid := range a.content() {
			said[uid] = true
		}
		for uid := range mayRun {
			if !said[string(uid)] {
				t.Fatalf("life %d: %s was recorded and has not ended, but no Lease contains it: %v", life, uid, a.content())
			}
		}
	}
	a.setFail(nil)
	p := start(t, a, "last", nil)
	pass(5 * time.Minute)
	found := map[types.UID]bool{}
	for _, uid := range p.took() {
		found[uid] = true
	}
	for uid := range mayRun {
		if !found[uid] {
			t.Errorf("%s was not taken over", uid)
		}
	}
	for uid := range found {
		p.End(uid)
	}
	pass(time.Minute)
	for _, uid := range p.took() {
		p.End(uid)
	}
	pass(time.Minute)
	for name, uid := range a.content() {
		if uid != "" {
			t.Errorf("%s still contains the operation of %s", name, uid)
		}
	}
}
