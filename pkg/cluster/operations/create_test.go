package operations

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// decodeStrictly reads the record as releases do that know no record without the UID of its Lease.
func (a *api) decodeStrictly(name string) error {
	lease := a.lease(name)
	_, err := (Reader{}).decode(lease.Annotations[wellknown.AnnOperation], lease.UID)
	return err
}

func TestNewLeaseTakesOneWrite(t *testing.T) {
	withProcess(t, func(t *testing.T, a *api, old *process) {
		synctest.Wait()
		a.counts()
		old.begin("a")
		if got := a.counts(); got["create"] != 1 || len(got) != 1 {
			t.Errorf("requests: %v, want one create", got)
		}
		if err := a.decodeStrictly(slot0); !errors.Is(err, ErrOtherLease) {
			t.Errorf("an earlier release gets %v, want ErrOtherLease", err)
		}
		old.stop()
		pass(time.Hour)
		if got := start(t, a, "me", nil).adopted(); got.Claim.UID != "a" {
			t.Errorf("took over %+v", got)
		}
		if err := a.decodeStrictly(slot0); err != nil {
			t.Errorf("after the next write: %v", err)
		}
	})
}

func TestFirstRecordFromABackupIsNotReplayed(t *testing.T) {
	withProcess(t, func(t *testing.T, a *api, old *process) {
		old.begin("a")
		old.stop()
		pass(maxCreateDelay + time.Second)
		a.change(slot0, func(l *coordinationv1.Lease) { l.UID, l.CreationTimestamp = "restored", metav1.Now() })
		p := start(t, a, "me", nil)
		synctest.Wait()
		if took := p.took(); len(took) != 0 || p.metric("operations_reported") != 1 {
			t.Errorf("took over %v, want a report", took)
		}
	})
}

func TestFirstRecordWithDifferentClocks(t *testing.T) {
	for _, offset := range []time.Duration{-time.Hour, time.Hour} {
		inBubble(t, offset.String(), func(t *testing.T, a *api) {
			a.clockOffset = offset
			start(t, a, "me", nil).begin("a")
			if err := a.decodeStrictly(slot0); err != nil {
				t.Errorf("the call may be made, but the record lacks the UID: %v", err)
			}
		})
	}
}

// A create without an answer may have arrived, also if a quota refuses its repetition.
func TestUnansweredCreateCountsAsARecord(t *testing.T) {
	for name, arrived := range map[string]bool{"arrived": true, "lost": false} {
		inBubble(t, name, func(t *testing.T, a *api) {
			p := start(t, a, "me", nil)
			synctest.Wait()
			a.setFail(func(string, string) fault { return fault{err: errAway, done: arrived} })
			if got, _ := p.record("a"); got.State != Unprotected {
				t.Fatalf("%+v, want Unprotected", got)
			}
			p.finish("a")
			if p.mayDelete("a") {
				t.Error("the deletion does not wait")
			}
			if pass(time.Hour); p.ClearForRetention("pvc-a") == nil {
				t.Error("Retain succeeds while the record may exist")
			}
			a.failVerbs(errQuota, "create")
			pass(3 * retryMax)
			if err := p.ClearForRetention("pvc-a"); err != nil || a.content()[slot0] != "" {
				t.Errorf("Retain: %v; the Leases contain %v", err, a.content())
			}
		})
	}
}

// Without the right to update, records could not be cleared: no more are created.
func TestNoRightToUpdate(t *testing.T) {
	withProcess(t, func(t *testing.T, a *api, p *process) {
		a.failVerbs(errRights, "update")
		p.leaveFree("a")
		if got, took := p.record("b"); got.State != Unprotected || took != 0 || !p.mayDelete("a") {
			t.Errorf("%+v after %s, or the deletion waits", got, took)
		}
		a.wantContent(t, map[string]string{slot0: "a"})
	})
}
