package operations

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// A new leader takes over all operations at once.
func TestNewLeaderTakesOver(t *testing.T) {
	for name, forbidden := range map[string]bool{"by LIST": false, "by name": true} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, func(t *testing.T, a *api) {
				old := start(t, a, "old", nil)
				old.begin("a")
				old.begin("b")
				old.begin("c")
				old.finish("b")
				old.stop()
				if forbidden {
					a.setFail(func(verb, name string) fault {
						if verb == "list" {
							return fault{err: apierrors.NewForbidden(leases, name, errors.New("RBAC"))}
						}
						return fault{}
					})
				}
				p := start(t, a, "me", nil)
				synctest.Wait()
				// The operation of b had ended, but its Lease was not cleared.
				if got := p.took(); fmt.Sprint(got) != "[a b c]" {
					t.Errorf("took over %v, want a, b, c", got)
				}
				p.want("a", Recovered)
				for n := range 3 {
					if holder := holderOf(a.lease(fmt.Sprint("csi-example-com-op-", n))); holder != "me" {
						t.Errorf("Lease %d is held by %q", n, holder)
					}
				}
				if err := p.stoppedAfterRenewal("a"); err != nil {
					t.Errorf("Stopped: %v", err)
				}
				p.finish("a")
				p.begin("a")
			})
		})
	}
}

// Taking over does not change the text of an operation: the next process may be of another version.
func TestTakeOverKeepsText(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		old := start(t, a, "old", nil)
		old.begin("a")
		pass(renewEvery) // adds the UID
		old.stop()
		spaced := strings.Replace(a.objects[slot0].Annotations[wellknown.AnnOperation], `"driver"`, ` "driver"`, 1)
		a.change(slot0, func(l *coordinationv1.Lease) { l.Annotations[wellknown.AnnOperation] = spaced })
		p := start(t, a, "me", nil)
		synctest.Wait()
		p.want("a", Recovered)
		if got := a.objects[slot0].Annotations[wellknown.AnnOperation]; got != spaced {
			t.Errorf("the text is now %s", got)
		}
	})
}

// The search by name ends after many missing Leases in a row.
func TestGetLeases(t *testing.T) {
	for number, want := range map[int]bool{0: true, 20: true, maxMissing - 1: true, 2 * maxMissing: false} {
		t.Run(fmt.Sprint(number), func(t *testing.T) {
			a := newAPI()
			n := names{lease: "l", driver: testDriver}
			a.put(&coordinationv1.Lease{Name: n.leaseName(number)})
			found, err := getLeases(t.Context(), a, n)
			if err != nil || (found[number] != nil) != want {
				t.Errorf("found %v, %v; want %t", found, err, want)
			}
		})
	}
}

// The search by name returns no Leases if one request fails.
func TestGetLeasesError(t *testing.T) {
	a := newAPI()
	a.fail = func(_, name string) fault {
		if name == "l-op-40" {
			return fault{err: errAway}
		}
		return fault{}
	}
	if found, err := getLeases(t.Context(), a, names{lease: "l", driver: testDriver}); !errors.Is(err, errAway) || found != nil {
		t.Errorf("found %v, %v; want only the error", found, err)
	}
}

func TestListInPages(t *testing.T) {
	a := newAPI()
	n := names{lease: "l", driver: testDriver}
	for i := range 2*pageSize + 1 {
		a.put(&coordinationv1.Lease{Name: n.leaseName(i), Labels: n.labels()})
	}
	a.put(&coordinationv1.Lease{Name: "l-op-x", Labels: n.labels()})
	found, _, err := findLeases(t.Context(), a, n)
	if err != nil || len(found) != 2*pageSize+1 {
		t.Errorf("found %d, %v", len(found), err)
	}
}

// Without leader election an operation is taken over only after its holder has stopped renewing the Lease.
func TestTakeOverWithoutLeaderElection(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		other := start(t, a, "other", withoutElection)
		other.begin("a")
		p := start(t, a, "me", withoutElection)
		pass(10 * time.Minute)
		if got := p.took(); len(got) != 0 {
			t.Errorf("took over %v while the holder renews", got)
		}
		p.begin("b")
		a.wantContent(t, map[string]string{slot0: "a", slot1: "b"})
		other.stop()
		pass(20 * time.Second)
		if got := p.took(); len(got) != 0 {
			t.Errorf("took over %v before the Lease expired", got)
		}
		pass(4 * time.Minute)
		if got := p.took(); len(got) != 1 || got[0] != "a" {
			t.Errorf("took over %v, want a", got)
		}
	})
}

// Only one of two replicas takes over an operation.
func TestConcurrentTakeOver(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		old := start(t, a, "old", withoutElection)
		for i := range 20 {
			old.begin(fmt.Sprint("a", i))
		}
		old.stop()
		a.latency = 3 * time.Millisecond
		one, two := start(t, a, "one", withoutElection), start(t, a, "two", withoutElection)
		pass(10 * time.Minute)
		took := map[types.UID]int{}
		for _, p := range []*process{one, two} {
			for _, uid := range p.took() {
				if p.Stopped(uid) == nil {
					took[uid]++
				}
			}
		}
		for i := range 20 {
			if n := took[types.UID(fmt.Sprint("a", i))]; n != 1 {
				t.Errorf("a%d was taken over %d times", i, n)
			}
		}
	})
}

func TestSamePodTakesOverAtOnce(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		old := start(t, a, "pod_1", func(c *Config) { c.Exclusive = false })
		old.begin("a")
		old.stop()
		p := start(t, a, "pod_2", func(c *Config) {
			c.Exclusive, c.SamePod = false, func(holder string) bool { return holder == "pod_1" }
		})
		synctest.Wait()
		p.want("a", Recovered)
	})
}

// An operation that cannot be replayed is reported once, and its Lease is not written.
func TestReported(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*coordinationv1.Lease)
		want   string
	}{
		"restored from a backup": {func(l *coordinationv1.Lease) { l.UID = "restored" }, "another UID"},
		"a newer version": {func(l *coordinationv1.Lease) {
			l.Annotations[wellknown.AnnOperation] = strings.Replace(l.Annotations[wellknown.AnnOperation], `"version":1`, `"version":2`, 1)
		}, "unknown version 2"},
		"invalid JSON": {func(l *coordinationv1.Lease) { l.Annotations[wellknown.AnnOperation] = "{" }, "not valid JSON"},
		"another driver": {func(l *coordinationv1.Lease) {
			l.Annotations[wellknown.AnnOperation] = strings.Replace(l.Annotations[wellknown.AnnOperation], `"driver":"csi.`, `"driver":"x.`, 1)
		}, `driver "x.example.com"`},
	} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, func(t *testing.T, a *api) {
				old := start(t, a, "old", nil)
				old.begin("a")
				pass(renewEvery) // adds the UID
				old.stop()
				a.change(slot0, tc.change)
				version := a.objects[slot0].ResourceVersion
				p := start(t, a, "me", nil)
				pass(time.Hour)
				if len(p.reported) != 1 || !strings.Contains(p.reported[0], tc.want) {
					t.Errorf("reported %q, want %q once", p.reported, tc.want)
				}
				if got := p.took(); len(got) != 0 {
					t.Errorf("took over %v", got)
				}
				p.begin("b")
				if a.objects[slot0].ResourceVersion != version {
					t.Error("the Lease was written")
				}
				p.mu.Lock()
				p.reported = nil
				p.mu.Unlock()
				a.remove(slot0)
				pass(time.Hour)
				if p.metric("operations_reported") != 0 {
					t.Error("the deleted Lease is still reported")
				}
			})
		})
	}
}

// Two drivers with the same lease name do not use each other's Leases.
func TestDriversWithSameLeaseName(t *testing.T) {
	for name, forbidden := range map[string]bool{"by LIST": false, "by name": true} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, func(t *testing.T, a *api) {
				other := start(t, a, "other", func(c *Config) { c.Driver = "csi-example.com" })
				other.begin("a")
				other.begin("b")
				other.finish("a")
				other.Flush(t.Context())
				other.stop()
				a.setFail(func(verb, name string) fault {
					if verb == "list" && forbidden {
						return fault{err: apierrors.NewForbidden(leases, name, errors.New("RBAC"))}
					}
					return fault{}
				})
				free := a.objects[slot0].ResourceVersion
				p := start(t, a, "me", nil)
				p.startWorker("c")
				pass(time.Minute)
				p.want("c", Recorded)
				a.wantContent(t, map[string]string{slot0: "", slot1: "b", a.leaseWith("c"): "c"})
				if a.objects[slot0].ResourceVersion != free {
					t.Error("the free Lease of the other driver was written")
				}
				if len(p.reported) != 0 {
					t.Errorf("reported %q, which belongs to the other driver", p.reported)
				}
			})
		})
	}
}

func TestNodes(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		long := strings.Repeat("n", 253)
		one := start(t, a, "one", func(c *Config) { c.Node = long })
		one.begin("a")
		start(t, a, "two", func(c *Config) { c.Node = "node-2" }).begin("b")
		start(t, a, "central", nil).begin("c")
		one.stop()
		again := start(t, a, "three", func(c *Config) { c.Node = long })
		synctest.Wait()
		if got := again.took(); len(got) != 1 || got[0] != "a" {
			t.Errorf("took over %v, want the operation of its node", got)
		}
		if len(a.objects) != 3 {
			t.Errorf("Leases: %v, want one for each process", a.content())
		}
	})
}

// Two recovered operations of one claim are reported one after the other.
func TestTwoOperationsOfOneClaim(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		recordTwice(t, a)
		p := start(t, a, "me", nil)
		synctest.Wait()
		if got := p.took(); len(got) != 1 {
			t.Errorf("recovered %v, want one", got)
		}
		p.finish("a")
		synctest.Wait()
		if got := p.took(); len(got) != 1 {
			t.Errorf("recovered %v after the end of the first, want the other", got)
		}
		p.finish("a")
		pass(2 * time.Second)
		a.wantContent(t, map[string]string{slot0: "", slot1: ""})
	})
}

func TestForgottenBeforeStart(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		old := start(t, a, "old", nil)
		old.begin("a")
		old.stop()
		a.change(slot0, func(l *coordinationv1.Lease) { l.Annotations[wellknown.AnnForgetOperation] = "true" })
		p := start(t, a, "me", nil)
		pass(2 * time.Second)
		if got := p.took(); len(got) != 0 {
			t.Errorf("took over %v", got)
		}
		a.wantContent(t, map[string]string{slot0: ""})
	})
}

func TestMayTakeOver(t *testing.T) {
	now := time.Now()
	lease := func(holder string, renewed time.Time, seconds int32) *coordinationv1.Lease {
		return &coordinationv1.Lease{Spec: coordinationv1.LeaseSpec{
			HolderIdentity: &holder, RenewTime: &metav1.MicroTime{Time: renewed}, LeaseDurationSeconds: &seconds,
		}}
	}
	shared := &Config{Identity: "me"}
	for name, tc := range map[string]struct {
		lease *coordinationv1.Lease
		since time.Time
		want  bool
	}{
		"free":                                   {lease("", now, 60), now, true},
		"our own":                                {lease("me", now, 60), now, true},
		"renewed":                                {lease("other", now, 60), now, false},
		"over, within the margin of the clocks":  {lease("other", now.Add(-61*time.Second), 60), now, false},
		"over":                                   {lease("other", now.Add(-91*time.Second), 60), now, true},
		"by a clock that is ahead":               {lease("other", now.Add(time.Hour), 60), now, false},
		"unchanged for long, whatever the clock": {lease("other", now.Add(time.Hour), 60), now.Add(-61 * time.Second), true},
		"without a time":                         {&coordinationv1.Lease{Spec: coordinationv1.LeaseSpec{HolderIdentity: new("other")}}, now, true},
	} {
		if got := shared.mayTakeOver(tc.lease, now, tc.since); got != tc.want {
			t.Errorf("%s: %t, want %t", name, got, tc.want)
		}
	}
}

func TestFlush(t *testing.T) {
	withProcess(t, func(t *testing.T, a *api, p *process) {
		p.begin("a")
		p.begin("b")
		p.finish("a")
		p.Flush(t.Context())
		a.wantContent(t, map[string]string{slot0: "", slot1: "b"})
	})
}

// A failed write that should take over an operation is repeated. Begin and Withdraw do not end the operation meanwhile.
func TestTakeOverRetries(t *testing.T) {
	for name, first := range map[string]fault{
		"no answer":         {err: errAway},
		"answer lost":       {err: errAway, done: true},
		"server overloaded": {err: apierrors.NewTooManyRequests("later", 1)},
		"conflict":          {err: apierrors.NewConflict(leases, slot0, errors.New("the object has been modified"))},
	} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, func(t *testing.T, a *api) {
				old := start(t, a, "old", nil)
				old.begin("a")
				old.stop()
				failed := false
				a.setFail(func(verb, _ string) fault {
					if verb != "update" || failed {
						return fault{}
					}
					failed = true
					return first
				})
				p := start(t, a, "me", nil)
				canceled, cancel := context.WithCancel(t.Context())
				cancel() // Record then returns instead of waiting.
				for range 20 {
					ready := p.IsReady() // it may become so from here on
					status := p.Record(canceled, operation("a"), func(error) {})
					if status.State != Recovered && (status.State != Waiting || ready) {
						t.Fatalf("state %d, ready %t, before the operation is taken over", status.State, ready)
					}
					p.Withdraw("a")
					pass(retryStart / 5)
				}
				if got := p.took(); fmt.Sprint(got) != "[a]" {
					t.Errorf("took over %v, want a", got)
				}
				p.Withdraw("a")
				p.want("a", Recovered)
				a.wantContent(t, map[string]string{slot0: "a"})
				a.wantHolder(t, slot0, "me")
			})
		})
	}
}

// The Lease of a withdrawn operation is cleared.
func TestWithdraw(t *testing.T) {
	withProcess(t, func(t *testing.T, a *api, p *process) {
		p.begin("a")
		p.Withdraw("a")
		p.Withdraw("none")
		pass(2 * clearAfter)
		a.wantContent(t, map[string]string{slot0: ""})
	})
}

// recordTwice leaves two records of claim a, as concurrent processes may.
func recordTwice(t *testing.T, a *api) {
	t.Helper()
	old := start(t, a, "old", nil)
	old.begin("a")
	old.begin("b")
	old.stop()
	a.change(slot1, func(l *coordinationv1.Lease) {
		l.Annotations[wellknown.AnnOperation], _ = Encode(operation("a"), l.UID)
	})
}

func TestOneRecordForAClaim(t *testing.T) {
	inBubble(t, "the record of a replaced pod is adopted before it expires", func(t *testing.T, a *api) {
		old := start(t, a, "old", withoutElection)
		old.begin("a")
		old.stop()
		p := start(t, a, "me", withoutElection)
		if got, _ := p.record("a"); got.State != Recovered || !p.adopted().Takeover.OtherPod || holderOf(a.lease(slot0)) != "me" {
			t.Errorf("%+v, want Recovered from another pod", got)
		}
		a.wantContent(t, map[string]string{slot0: "a"})
	})
	inBubble(t, "the second of two replicas steps back", func(t *testing.T, a *api) {
		one, two := start(t, a, "one", withoutElection), start(t, a, "two", withoutElection)
		synctest.Wait()
		one.begin("a")
		if got, _ := two.record("a"); got.State != Lost {
			t.Errorf("%+v, want Lost", got)
		}
		a.wantContent(t, map[string]string{slot0: "a"})
	})
}

func TestVolumeSavedEndsAllRecords(t *testing.T) {
	inBubble(t, "a second record", func(t *testing.T, a *api) {
		recordTwice(t, a)
		p := start(t, a, "me", nil)
		synctest.Wait()
		p.VolumeSaved("pvc-a")
		p.finish("a")
		pass(2 * clearAfter)
		p.adopted()
		a.wantContent(t, map[string]string{slot0: "", slot1: ""})
	})
	inBubble(t, "a record that is found later", func(t *testing.T, a *api) {
		p := start(t, a, "me", withoutElection)
		pass(time.Second)
		other := start(t, a, "other", withoutElection)
		other.begin("a")
		other.stop()
		p.VolumeSaved("pvc-a")
		pass(5 * time.Minute)
		if got := p.took(); len(got) != 0 {
			t.Errorf("took over %v", got)
		}
		a.wantContent(t, map[string]string{slot0: ""})
	})
}

// Whether a record is unattended is decided before its adoption, and the next process inherits that.
func TestUnattended(t *testing.T) {
	for name, tc := range map[string]struct {
		pause         time.Duration
		foreign, want bool
	}{
		"a short pause":       {pause: unattendedAfter - time.Minute},
		"a long pause":        {pause: unattendedAfter, want: true},
		"another program led": {foreign: true, want: true},
	} {
		inBubble(t, name, func(t *testing.T, a *api) {
			old := start(t, a, "old", nil)
			old.begin("a")
			pass(time.Hour)
			old.stop()
			pass(tc.pause)
			for i, foreign := range []bool{tc.foreign, false} {
				p := start(t, a, fmt.Sprint(i), func(c *Config) { c.ForeignLeaderSince = func(time.Time) bool { return foreign } })
				if got := p.adopted().Progress.Unattended; got != tc.want {
					t.Errorf("process %d: unattended %t, want %t", i, got, tc.want)
				}
				p.stop()
			}
		})
	}
}

// After a graceful stop the records are adopted at once, and no call counts as cut off unless one was.
func TestRelease(t *testing.T) {
	for _, cutOff := range []bool{false, true} {
		inBubble(t, fmt.Sprint("cut off ", cutOff), func(t *testing.T, a *api) {
			old := start(t, a, "old", withoutElection)
			old.begin("a")
			old.SetProgress("a", provisioning.Progress{Open: true, CutOff: cutOff})
			old.Release()
			old.Flush(t.Context())
			old.stop()
			if got := start(t, a, "me", withoutElection).adopted().Takeover; !got.OtherPod || got.CutOffAt.IsZero() == cutOff {
				t.Errorf("takeover %+v", got)
			}
		})
	}
}
