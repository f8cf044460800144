package operations

import (
	"maps"
	"testing"
	"time"
)

// startWithoutRole returns a process whose searches RBAC has refused for that long.
func startWithoutRole(t *testing.T, a *api, idle time.Duration) *process {
	a.failVerbs(errRights, "list", "get", "create", "update")
	a.setLatency(time.Millisecond)
	p := start(t, a, "me", nil)
	pass(idle)
	a.counts()
	return p
}

func TestIdleProcessWithoutRoleRarelyAsks(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		p := startWithoutRole(t, a, 2*time.Minute)
		for minute := range 60 {
			pass(time.Minute)
			if p.metric("operation_leases_enabled") != 0 {
				t.Fatalf("operations count as recorded in minute %d", minute)
			}
		}
		if got, want := a.counts(), map[string]int{"list": 12, "get": 12}; !maps.Equal(got, want) {
			t.Errorf("requests in an hour: %v, want %v", got, want)
		}
	})
}

func TestWorkWithoutRoleWaitsForOneSearch(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		p := startWithoutRole(t, a, 4*time.Minute)
		for _, uid := range []string{"a", "b"} {
			if got, waited := p.record(uid); got.State != Unprotected || waited > 2*time.Millisecond {
				t.Errorf("claim %s: %+v after %s", uid, got, waited)
			}
		}
		if lists := a.counts()["list"]; lists != 1 {
			t.Errorf("%d searches for two claims, want one", lists)
		}

		pass(2 * time.Minute)
		a.counts()
		if !p.mayDelete("deleted") {
			t.Error("the deletion waits for the search")
		}
		pass(2 * time.Millisecond)
		if lists := a.counts()["list"]; lists != 1 {
			t.Errorf("%d searches for a deletion, want one", lists)
		}
	})
}

func TestClaimIsRecordedSoonAfterTheRoleIsGranted(t *testing.T) {
	for _, idle := range []time.Duration{40 * time.Second, 62 * time.Second, 4 * time.Minute, time.Hour} {
		inBubble(t, idle.String(), func(t *testing.T, a *api) {
			p := startWithoutRole(t, a, idle)
			a.setFail(nil)
			pass(30 * time.Second)
			p.begin("a")
		})
	}
}

func TestSearchThatHasSucceededIsNeverPaused(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		start(t, a, "me", withoutElection)
		pass(time.Second)
		a.failVerbs(errRights, "list", "get")
		pass(10 * time.Minute)
		a.counts()

		pass(5 * time.Minute)
		if lists := a.counts()["list"]; lists != 10 {
			t.Errorf("%d searches in five minutes, want one every 30 seconds", lists)
		}
	})
}
