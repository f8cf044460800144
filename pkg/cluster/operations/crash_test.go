package operations

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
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

// write records an operation as the provisioner does, in the background. A known one is rewritten, here with another
// request. The channel gets the result.
func (p *process) write(ctx context.Context, claim types.UID, known bool) <-chan Status {
	result := make(chan Status, 1)
	op := operation(string(claim))
	go func() {
		if !known {
			result <- p.Record(ctx, op, func(error) {})
			return
		}
		op.Progress.Replaced, op.Progress.RequestedAt = true, time.Now()
		result <- p.Rewrite(ctx, op)
	}()
	return result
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
		ctx, kill := context.WithCancel(t.Context())
		writing := map[types.UID]<-chan Status{}
		var idle []types.UID // between two calls
		for range 60 {
			pass(time.Duration(random.IntN(60)) * time.Millisecond)
			for _, uid := range slices.Sorted(slices.Values(p.took())) {
				mayRun[uid], idle = true, append(idle, uid)
			}
			for _, uid := range slices.Sorted(maps.Keys(writing)) {
				if len(writing[uid]) == 0 {
					continue
				}
				if got := <-writing[uid]; got.State != Recorded {
					t.Fatalf("%s: %+v in the only process, want Recorded", uid, got)
				}
				delete(writing, uid)
				mayRun[uid], idle = true, append(idle, uid)
			}
			if random.IntN(2) == 0 {
				names++
				uid := types.UID(fmt.Sprint("c", names))
				writing[uid] = p.write(ctx, uid, false)
			}
			idle = slices.DeleteFunc(idle, func(uid types.UID) bool {
				switch random.IntN(6) {
				case 0:
					p.finish(uid)
					delete(mayRun, uid)
				case 1:
					writing[uid] = p.write(ctx, uid, true)
				default:
					return false
				}
				return true
			})
		}
		kill()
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
		p.finish(uid)
	}
	pass(time.Minute)
	for _, uid := range p.took() {
		p.finish(uid)
	}
	pass(time.Minute)
	for name, uid := range a.content() {
		if uid != "" {
			t.Errorf("%s still contains the operation of %s", name, uid)
		}
	}
}
