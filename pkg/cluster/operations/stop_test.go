package operations

import (
	"testing"
	"testing/synctest"
	"time"
)

// stopGracefully stops the process, and returns how long that took.
func (p *process) stopGracefully() time.Duration {
	start := time.Now()
	p.Release()
	p.Flush(p.t.Context())
	p.stop()
	return time.Since(start)
}

func TestStopDeletesFreeLeases(t *testing.T) {
	inBubble(t, "but no record", func(t *testing.T, a *api) {
		p := start(t, a, "me", nil)
		p.hold("finished")
		p.begin("open")
		p.begin("ended")
		p.leaveFree("cleared")
		p.finish("ended")
		p.stopGracefully()
		a.wantContent(t, map[string]string{slot0: "finished", slot1: "open"})
	})
	inBubble(t, "but none that another process has begun to use", func(t *testing.T, a *api) {
		p := start(t, a, "me", withoutElection)
		p.leaveFree("a")
		start(t, a, "other", withoutElection).begin("b")
		p.stopGracefully()
		a.wantContent(t, map[string]string{slot0: "b"})
	})
	inBubble(t, "which another process creates again", func(t *testing.T, a *api) {
		p := start(t, a, "me", withoutElection)
		p.leaveFree("a")
		other := start(t, a, "other", withoutElection)
		synctest.Wait()
		p.stopGracefully()
		other.begin("b")
		a.wantContent(t, map[string]string{slot0: "b"})
	})
	inBubble(t, "with one attempt", func(t *testing.T, a *api) {
		p := start(t, a, "me", nil)
		p.leaveFree("a")
		a.failVerbs(errRights, "delete")
		if took, n := p.stopGracefully(), a.counts()["delete"]; took != 0 || n != 1 {
			t.Errorf("%d attempts in %s", n, took)
		}
	})
	inBubble(t, "for a limited time", func(t *testing.T, a *api) {
		p := start(t, a, "me", nil)
		p.leaveFree("a")
		a.setLatency(time.Hour)
		if took := p.stopGracefully(); took != shutdownDeleteTimeout {
			t.Errorf("the stop took %s", took)
		}
	})
}

func TestListRefusedOnlyAtTheStart(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		a.failVerbs(errRights, "list")
		p := start(t, a, "me", nil)
		p.leaveFree("a")
		a.setFail(nil)
		pass(deleteAfter + leaseDuration)
		a.wantContent(t, map[string]string{})
	})
}
