package operations

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

const slot0, slot1 = "csi-example-com-op-0", "csi-example-com-op-1"

func TestOneOperation(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		a.latency = time.Millisecond
		p := start(t, a, "me", nil)
		pass(time.Second)
		a.counts()
		w := p.startWorker("a")
		w.want(Waiting)
		pass(10 * time.Millisecond)
		w.want(Recorded)
		a.wantContent(t, map[string]string{slot0: "a"})
		lease := a.objects[slot0]
		if holderOf(lease) != "me" || leaseSeconds(lease) != 60 || lease.Spec.RenewTime == nil || lease.Spec.AcquireTime == nil {
			t.Errorf("Lease spec: %+v", lease.Spec)
		}
		p.finish("a")
		if p.mayDelete("a") {
			t.Error("the volume may be deleted while the Lease contains the operation")
		}
		pass(10 * time.Millisecond)
		if !p.mayDelete("a") {
			t.Error("the Lease was not cleared at once after a call of ClearForDeletion")
		}
		if got := p.changed(); len(got) != 1 {
			t.Errorf("changed: %v, want a once", got)
		}
		a.wantContent(t, map[string]string{slot0: ""})
		if lease := a.objects[slot0]; holderOf(lease) != "" || leaseSeconds(lease) <= 0 {
			t.Errorf("spec of a free Lease: %+v", lease.Spec)
		}
		if got := a.counts(); got["create"] != 1 || got["update"] != 1 || got["get"] != 0 {
			t.Errorf("requests: %v, want one create that records, and one update that clears", got)
		}
	})
}

// In a burst each operation costs one write: it replaces an ended operation in its Lease.
func TestBurstCostsOneWrite(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		a.latency = 5 * time.Millisecond
		p := start(t, a, "me", nil)
		pass(time.Second)
		for i := range 10 {
			p.startWorker(fmt.Sprint("warm", i))
		}
		pass(time.Second / 2)
		a.counts()
		for round := range 20 {
			for i := range 10 {
				was := fmt.Sprint("r", round-1, "-", i)
				if round == 0 {
					was = fmt.Sprint("warm", i)
				}
				p.finish(operation(was).Claim.UID)
				p.startWorker(fmt.Sprint("r", round, "-", i))
			}
			pass(100 * time.Millisecond)
			for i := range 10 {
				p.want(fmt.Sprint("r", round, "-", i), Recorded)
			}
		}
		if got := a.counts(); got["update"] != 200 || len(got) != 1 {
			t.Errorf("200 operations took %v, want 200 updates", got)
		}
		if len(a.objects) != 10 {
			t.Errorf("%d Leases for 10 operations at once", len(a.objects))
		}
	})
}

func TestEndedIsClearedAfterASecond(t *testing.T) {
	withProcess(t, func(t *testing.T, a *api, p *process) {
		p.begin("a")
		p.finish("a")
		pass(900 * time.Millisecond)
		a.wantContent(t, map[string]string{slot0: "a"})
		pass(200 * time.Millisecond)
		a.wantContent(t, map[string]string{slot0: ""})
		a.counts()
		pass(deleteAfter - time.Second)
		a.wantContent(t, map[string]string{slot0: ""})
		pass(time.Hour)
		if got := a.counts(); len(got) != 1 || got["delete"] != 1 {
			t.Errorf("requests while idle: %v, want the deletion of the free Lease", got)
		}
	})
}

// After a write without a response the write is repeated, and conflicts if the first one has arrived.
func TestLostResponse(t *testing.T) {
	for _, verb := range []string{"create", "update"} {
		for _, done := range []bool{true, false} {
			t.Run(fmt.Sprint(verb, " done=", done), func(t *testing.T) {
				withProcess(t, func(t *testing.T, a *api, p *process) {
					if verb == "update" {
						p.leaveFree("earlier")
					}
					synctest.Wait()
					lose := true
					a.setFail(func(v, _ string) fault {
						if v == verb && lose {
							lose = false
							return fault{err: errAway, done: done}
						}
						return fault{}
					})
					a.counts()
					w := p.startWorker("a")
					if got := w.status.Load(); got.State != Waiting || !errors.Is(got.Err, errAway) {
						t.Errorf("%+v, want Waiting with an error", got)
					}
					pass(2 * time.Second)
					w.want(Recorded)
					a.wantContent(t, map[string]string{slot0: "a"})
					if got := a.counts(); got["create"]+got["update"] > 4 || (got["get"] == 1) != done {
						t.Errorf("requests: %v", got)
					}
				})
			})
		}
	}
}

// The Lease of an operation that ends after a write without a response is cleared.
func TestEndAfterLostResponse(t *testing.T) {
	withProcess(t, func(t *testing.T, a *api, p *process) {
		synctest.Wait()
		a.setFail(func(string, string) fault { return fault{err: errAway, done: true} })
		p.startWorker("a").want(Waiting)
		p.finish("a")
		if p.mayDelete("a") {
			t.Error("the volume may be deleted while the Lease may contain the operation")
		}
		pass(time.Second)
		a.setFail(nil)
		pass(time.Minute)
		a.wantContent(t, map[string]string{slot0: ""})
		if !p.mayDelete("a") {
			t.Error("the volume may not be deleted after the Lease was cleared")
		}
	})
}

// If another process takes the Lease before the operation is written, the operation moves to another slot.
func TestConflictOnBegin(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		p := start(t, a, "me", withoutElection)
		p.leaveFree("earlier")
		stolen := false
		a.setFail(func(verb, name string) fault {
			if verb != "update" || name != slot0 || stolen {
				return fault{}
			}
			stolen = true
			return fault{before: func() {
				a.change(slot0, func(l *coordinationv1.Lease) { l.Spec.HolderIdentity = new("other") })
			}}
		})
		w := p.startWorker("a")
		pass(time.Second)
		w.want(Recorded)
		a.wantContent(t, map[string]string{slot0: "", a.leaseWith("a"): "a"})
		a.wantHolder(t, slot0, "other")
	})
}

// Permanent conflicts, for instance from a quota, are retried with exponential backoff.
func TestPermanentConflict(t *testing.T) {
	withProcess(t, func(t *testing.T, a *api, p *process) {
		synctest.Wait()
		a.setFail(func(verb, name string) fault {
			if verb == "create" || verb == "update" {
				return fault{err: apierrors.NewConflict(leases, name, errors.New("quota"))}
			}
			return fault{}
		})
		w := p.startWorker("a")
		w.want(Waiting)
		pass(time.Hour)
		if n := a.counts()["create"]; n > 150 {
			t.Errorf("%d requests in an hour, want one each 30 s", n)
		}
		w.want(Unprotected)
		a.setFail(nil)
		pass(time.Minute)
		p.begin("b")
	})
}

// After a conflict that is not caused by another holder the write is repeated.
func TestConflictWithOwnIdentity(t *testing.T) {
	withProcess(t, func(t *testing.T, a *api, p *process) {
		p.begin("a")
		a.change(slot0, func(l *coordinationv1.Lease) { l.Labels["team"] = "storage" })
		p.finish("a")
		pass(2 * time.Second)
		a.wantContent(t, map[string]string{slot0: ""})
		if a.objects[slot0].Labels["team"] != "storage" {
			t.Error("the label of another client was removed")
		}
	})
}

// A Lease that another process has taken over is not written again.
func TestAnotherHolderTakesOver(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		p := start(t, a, "me", func(c *Config) { c.Exclusive = false })
		p.begin("a")
		a.change(slot0, func(l *coordinationv1.Lease) { l.Spec.HolderIdentity = new("other") })
		if err := p.stoppedAfterRenewal("a"); !errors.Is(err, ErrLost) {
			t.Errorf("Stopped: %v, want ErrLost", err)
		}
		p.want("a", Lost)
		p.finish("a")
		pass(40 * time.Second)
		a.wantContent(t, map[string]string{slot0: "a"})
		if !p.mayDelete("a") {
			t.Error("the volume may not be deleted for an operation that another process holds")
		}
		p.begin("b")
		a.wantContent(t, map[string]string{slot0: "a", a.leaseWith("b"): "b"})
	})
}

// Deleting the Lease of a recorded operation ends the operation. A deleted free Lease is created again.
func TestDeletedLease(t *testing.T) {
	withProcess(t, func(t *testing.T, a *api, p *process) {
		p.begin("a")
		a.remove(slot0)
		if err := p.stoppedAfterRenewal("a"); !errors.Is(err, ErrForgotten) {
			t.Errorf("Stopped: %v, want ErrForgotten", err)
		}
		p.want("a", Forgotten)
		if err := p.stoppedAfterRenewal("a"); !errors.Is(err, ErrForgotten) {
			t.Errorf("Stopped again: %v, want ErrForgotten", err)
		}
		p.finish("a")
		p.begin("b")
		p.finish("b")
		pass(2 * time.Second)
		a.remove(slot0) // a free one
		p.begin("c")
		a.wantContent(t, map[string]string{slot0: "c"})
	})
}

func TestForgetAnnotation(t *testing.T) {
	withProcess(t, func(t *testing.T, a *api, p *process) {
		p.begin("a")
		if err := p.stoppedAfterRenewal("a"); err != nil {
			t.Errorf("Stopped: %v", err)
		}
		a.change(slot0, func(l *coordinationv1.Lease) { l.Annotations[wellknown.AnnForgetOperation] = "true" })
		if err := p.stoppedAfterRenewal("a"); !errors.Is(err, ErrForgotten) {
			t.Errorf("Stopped: %v, want ErrForgotten", err)
		}
		p.finish("a")
		pass(2 * time.Second)
		a.wantContent(t, map[string]string{slot0: ""})
		if _, there := a.objects[slot0].Annotations[wellknown.AnnForgetOperation]; there {
			t.Error("the annotation was not removed and would end the next operation")
		}
	})
}

// An operation does not end because its Lease cannot be renewed.
func TestRenewalWithoutAPIServer(t *testing.T) {
	withProcess(t, func(t *testing.T, a *api, p *process) {
		p.begin("a")
		a.setFail(func(string, string) fault { return fault{err: errAway} })
		if err := p.stoppedAfterRenewal("a"); err != nil {
			t.Errorf("Stopped: %v, want nil", err)
		}
		if got := p.Rewrite(t.Context(), operation("a")); got.State != Recorded {
			t.Errorf("Rewrite: %+v, want Recorded", got)
		}
	})
}

func TestTooLargeIsUnprotected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := start(t, newAPI(), "me", nil)
		synctest.Wait()
		op := operation("a")
		op.PersistentVolume.Annotations = map[string]string{"long": strings.Repeat("x", maxBytes)}
		if got := p.Record(t.Context(), op, func(error) {}); got.State != Unprotected || !errors.Is(got.Err, errTooLarge) {
			t.Errorf("%+v, want Unprotected with errTooLarge", got)
		}
	})
}

func TestReadOnly(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		old := start(t, a, "old", nil)
		old.begin("a")
		old.stop()
		p := start(t, a, "me", func(c *Config) { c.ReadOnly = true })
		synctest.Wait()
		if got := p.took(); len(got) != 1 || got[0] != "a" {
			t.Errorf("took over %v, want a", got)
		}
		if got, _ := p.record("b"); got.State != Unprotected || got.Err != nil {
			t.Errorf("%+v, want Unprotected without an error", got)
		}
		p.finish("a")
		pass(2 * time.Second)
		a.wantContent(t, map[string]string{slot0: ""})
	})
}

// leaseSeconds returns leaseDurationSeconds; zero for none.
func leaseSeconds(lease *coordinationv1.Lease) int32 {
	if lease.Spec.LeaseDurationSeconds == nil {
		return 0
	}
	return *lease.Spec.LeaseDurationSeconds
}

// A waiting operation costs one request in 30 seconds, however often it is retried. That request notices its end by hand.
func TestRenewal(t *testing.T) {
	inBubble(t, "leader", func(t *testing.T, a *api) {
		p := start(t, a, "me", nil)
		p.begin("a")
		a.counts()
		for range 300 {
			pass(time.Second)
			if got := p.Rewrite(t.Context(), operation("a")); got.State != Recorded {
				t.Fatalf("%+v, want Recorded", got)
			}
		}
		if got := a.counts(); got["update"] != 10 || len(got) != 1 {
			t.Errorf("requests in five minutes: %v, want 10 updates", got)
		}
		a.change(slot0, func(l *coordinationv1.Lease) { l.Annotations[wellknown.AnnForgetOperation] = "true" })
		pass(renewEvery)
		if err := p.Stopped("a"); !errors.Is(err, ErrForgotten) || len(p.changed()) != 1 {
			t.Errorf("Stopped: %v, want ErrForgotten and a notification", err)
		}
	})
}

func TestRewriteReplacesTheRequest(t *testing.T) {
	inBubble(t, "before it returns", func(t *testing.T, a *api) {
		a.latency = time.Second
		p := start(t, a, "me", nil)
		p.begin("a")
		op := operation("a")
		op.Request.Parameters["tier"] = "silver"
		op.ClassDigest, op.Progress.Replaced = "digest", true
		p.Rewrite(t.Context(), op)
		got, err := p.cfg.names().decode(a.lease(slot0))
		if err != nil {
			t.Fatal(err)
		}
		wantOperation(t, got, op)
	})
}

func TestHeldRecord(t *testing.T) {
	inBubble(t, "is neither reused nor flushed", func(t *testing.T, a *api) {
		p := start(t, a, "me", nil)
		p.begin("a")
		p.EndAt("a", time.Now().Add(3*time.Minute))
		p.begin("b")
		p.Flush(t.Context())
		for range 179 {
			pass(time.Second)
			if p.mayDelete("a") {
				t.Fatal("the deletion is not held back")
			}
		}
		a.wantContent(t, map[string]string{slot0: "a", slot1: "b"})
		pass(time.Second)
		if len(p.changed()) == 0 || !p.mayDelete("a") {
			t.Error("the deletion is still held back")
		}
	})
}
