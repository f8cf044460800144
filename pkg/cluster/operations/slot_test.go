package operations

import (
	"maps"
	"slices"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
)

func TestNumbersAreRandomAfterALeaseIsLost(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		p := start(t, a, "me", withoutElection)
		picks := func(pick func() int) []int {
			p.mu.Lock()
			defer p.mu.Unlock()
			seen := map[int]bool{}
			for range 2000 {
				seen[pick()] = true
			}
			return slices.Sorted(maps.Keys(seen))
		}
		ofNewLease := func() int { return maps.Clone(p.slots).add().number }
		ofFreeLease := func() int {
			known := maps.Clone(p.slots)
			for number := 1; number < 100; number++ {
				known[number] = &slot{number: number, lease: &coordinationv1.Lease{}}
			}
			return known.choose("b", time.Now()).number
		}

		p.begin("a")
		for _, pick := range []func() int{ofNewLease, ofFreeLease} {
			if got := picks(pick); !slices.Equal(got, []int{1}) {
				t.Errorf("a process without rivals picks %v", got)
			}
		}

		a.change(slot0, func(l *coordinationv1.Lease) { l.Spec.HolderIdentity = new("other") })
		pass(renewEvery + time.Second)
		for _, pick := range []func() int{ofNewLease, ofFreeLease} {
			if got := picks(pick); len(got) != 32 || got[0] != 1 || got[31] != 32 {
				t.Errorf("after the loss, it picks %v, want 1 to 32", got)
			}
		}
	})
}

// leaseWith returns the name of the Lease that records the claim's operation.
// A test needs it where the number is random.
func (a *api) leaseWith(claim string) string {
	for name, recorded := range a.content() {
		if recorded == claim {
			return name
		}
	}
	return "no Lease"
}
