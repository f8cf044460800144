package sources

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"k8s.io/apimachinery/pkg/types"
)

// The limit is never exceeded, each claim is in one seat, and no claim waits while a seat is free.
func TestLimiter(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2)) //nolint:gosec // a seed that is always the same
	for range 200 {
		limit := 1 + random.IntN(3)
		woken := map[types.UID]bool{}
		l := newKeyedSemaphore(limit, func(uid types.UID) { woken[uid] = true })
		for range 60 {
			uid := types.UID(fmt.Sprint(random.IntN(8)))
			if random.IntN(2) == 0 {
				if l.tryAcquire(uid, "k", random.IntN(3) == 0) != l.has(uid) {
					t.Fatal("tryAcquire does not tell what it has done")
				}
				if woken[uid] && !l.has(uid) {
					t.Fatal("a seat that was reserved is gone")
				}
			} else {
				l.release(uid, random.IntN(3) == 0)
				delete(woken, uid)
			}
			s := l.keys["k"]
			if s == nil {
				continue
			}
			seats := len(s.seats) + len(s.busy) + len(s.retries) + len(s.firstCalls)
			if len(s.seats) > limit || seats != len(l.keyOf) {
				t.Fatalf("limit %d, %+v, of %v", limit, s, l.keyOf)
			}
			if len(s.retries) > 0 && s.hasFreeSeat(limit, true) || len(s.firstCalls) > 0 && s.hasFreeSeat(limit, false) {
				t.Fatalf("somebody waits while there is a seat: limit %d, %+v", limit, s)
			}
		}
		for i := range 8 {
			l.release(types.UID(fmt.Sprint(i)), false)
		}
		if len(l.keys)+len(l.keyOf) != 0 {
			t.Fatalf("left are %v, %v", l.keys, l.keyOf)
		}
	}
}

// drain removes reserved seats, since the claims would not be woken, and keeps those of running calls.
func TestDrainKeepsRunningCalls(t *testing.T) {
	t.Parallel()
	l := newKeyedSemaphore(2, func(types.UID) {})
	for _, uid := range []types.UID{"ended", "running", "woken", "waiting"} {
		l.tryAcquire(uid, "k", false)
	}
	l.release("ended", false)
	l.drain()
	if !l.has("running") || !l.tryAcquire("driven", "k", true) || l.tryAcquire("too many", "k", true) {
		t.Errorf("running %v", l.keys["k"].seats)
	}
	l.release("running", false)
	l.release("driven", false)
	if len(l.keys)+len(l.keyOf) != 0 {
		t.Errorf("left are %v, %v", l.keys, l.keyOf)
	}
}

func (l *keyedSemaphore) has(uid types.UID) bool {
	s := l.keys[l.keyOf[uid]]
	return s != nil && s.seats[uid]
}
