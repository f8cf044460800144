package chaos

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

const (
	freezesVariable = "CHAOS_FREEZES" // how many leaders are stopped; default 2
	freezeWorkers   = 10              // of each sidecar, for claims and for PersistentVolumes
)

// replica is a sidecar whose calls are recorded.
type replica struct {
	*sidecar.Sidecar
	recorder *callRecorder
}

// A leader is paused with SIGSTOP for longer than its lease, another replica takes over, and the first one continues. Only calls
// that had passed their check of the lease before the pause may still reach the driver. No volume leaks.
func TestFrozenLeaderMakesNoMoreCalls(t *testing.T) {
	t.Parallel()
	freezes := setting(t, freezesVariable, 2, strconv.Atoi)
	s := newEnvironment(t, cluster.Shared(t), memdriver.Config{},
		"--leader-election", "--leader-election-lease-duration=12s", "--leader-election-renew-deadline=10s", "--leader-election-retry-period=500ms",
		"--worker-threads="+strconv.Itoa(freezeWorkers), "--kube-api-qps=-1", "--vmodule=exchange=6")
	s.Driver.Add(memdriver.Slow("CreateVolume", 30*time.Millisecond), memdriver.Slow("DeleteVolume", 30*time.Millisecond))
	class := s.Class(t, fixture.Class("c"))

	leader := s.startReplica(t)
	holder := s.waitForOtherLeader(t, "")
	for run := range freezes {
		next := s.startReplica(t)
		next.Says(t, "Standing by", settleTimeout)
		loading, stopLoad := context.WithCancel(t.Context())
		var load sync.WaitGroup
		var claims []createdClaim
		load.Go(func() { claims = s.createLoad(loading, run, class) })
		// Each run pauses the leader at another point between two renewals, with calls in flight.
		calls := len(leader.recorder.since(time.Time{}))
		await.Eventually(t, "the leader calls the driver", func(context.Context) (bool, error) {
			return len(leader.recorder.since(time.Time{})) >= calls+20+3*run, nil
		})
		if err := leader.Signal(syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		holder = s.waitForOtherLeader(t, holder)
		replaced := time.Now()
		await.Eventually(t, "the next leader calls the driver", func(context.Context) (bool, error) {
			return len(next.recorder.since(time.Time{})) >= 10, nil
		})
		resumed := time.Now()
		if err := leader.Signal(syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
		if code := leader.Exits(t, settleTimeout); code != 1 {
			t.Errorf("the leader of run %d ended with %d, want 1", run, code)
		}
		stopLoad()
		load.Wait()
		leader.checkCalls(t, run, resumed)
		leader.checkNoNewWork(t, run, resumed, slices.DeleteFunc(claims, func(c createdClaim) bool { return c.after.Before(replaced) }))
		leader = next
	}
	s.waitSettled(t, "the last run")
}

// startReplica starts a sidecar whose calls are recorded.
func (s *environment) startReplica(t *testing.T) replica {
	t.Helper()
	recorder := newCallRecorder(t, s.Driver.Socket())
	return replica{s.start(t, "--csi-address="+recorder.socket), recorder}
}

// checkCalls checks the calls of a former leader that continued at the time resumed and has exited.
func (r replica) checkCalls(t *testing.T, run int, resumed time.Time) {
	t.Helper()
	late, calls, checks := r.recorder.since(resumed), r.recorder.since(time.Time{}), r.leaseChecks(t)
	t.Logf("run %d: %d calls, %d checks, %d calls after SIGCONT", run, len(calls), len(checks), len(late))
	if len(late) > 2*freezeWorkers {
		t.Errorf("run %d: %d calls after SIGCONT, want no more than workers, %d", run, len(late), 2*freezeWorkers)
	}
	if len(calls) > len(checks) {
		t.Errorf("run %d: %d calls and %d checks of the lease, want one before each call", run, len(calls), len(checks))
	}
	// A check before the pause may be logged after it; its call follows then.
	passed := slices.DeleteFunc(checks, func(at time.Time) bool { return !at.After(resumed) })
	if len(passed) > len(late) {
		t.Errorf("run %d: %d checks of the lease were passed after SIGCONT, and %d calls came", run, len(passed), len(late))
	}
}

// checkNoNewWork checks that a former leader has repeated no call since it continued, and has made none for the claims
// that were created after another took over. Neither can have passed a check of the lease before the pause.
func (r replica) checkNoNewWork(t *testing.T, run int, resumed time.Time, newClaims []createdClaim) {
	t.Helper()
	seen := map[string]bool{}
	for _, call := range r.recorder.since(resumed) {
		if seen[call.method+call.request] {
			t.Errorf("run %d: %s was repeated after SIGCONT: %q", run, call.method, call.request)
		}
		seen[call.method+call.request] = true
		if slices.ContainsFunc(newClaims, func(c createdClaim) bool { return strings.Contains(call.request, c.uid) }) {
			t.Errorf("run %d: %s for a claim that was created during the pause or later: %q", run, call.method, call.request)
		}
	}
}

// leaseChecks returns the times at which the sidecar logged that a call may be sent.
func (r replica) leaseChecks(t *testing.T) []time.Time {
	t.Helper()
	var all []time.Time
	now := time.Now()
	for line := range strings.Lines(r.Log()) {
		// I1201 10:25:27.103477    9749 exchange.go:91] "The call may be sent" …; the file has the logs of all sidecars.
		words := strings.Fields(line)
		if !strings.Contains(line, `"The call may be sent"`) || words[2] != strconv.Itoa(r.PID()) {
			continue
		}
		at, err := time.ParseInLocation("20060102 15:04:05.000000", now.Format("2006")+words[0][1:]+" "+words[1], now.Location())
		if err != nil {
			t.Fatalf("read the time of a line: %v", err)
		}
		all = append(all, at)
	}
	return all
}

// waitForOtherLeader waits until another identity than holder holds the lease, and returns it.
func (s *environment) waitForOtherLeader(t *testing.T, holder string) string {
	t.Helper()
	now := ""
	await.Eventually(t, "there is another leader than "+holder, func(ctx context.Context) (bool, error) {
		lease, err := s.Client.CoordinationV1().Leases(s.Namespace).Get(ctx, election.LeaseName(s.Driver.Name()), metav1.GetOptions{})
		if err != nil || lease.Spec.HolderIdentity == nil {
			return false, sidecar.IgnoreNotFound(err)
		}
		now = *lease.Spec.HolderIdentity
		return now != "" && now != holder, nil
	})
	return now
}

// createdClaim is a claim of createLoad.
type createdClaim struct {
	uid   string
	after time.Time // when it did not exist yet
}

// createLoad creates and deletes claims until ctx ends, and then deletes the remaining ones.
func (s *environment) createLoad(ctx context.Context, run int, class string) (created []createdClaim) {
	const most = 20 // claims at a time
	claims := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace)
	name := func(i int) string { return fmt.Sprintf("frozen-%d-%d", run, i) }
	remove := func(i int) {
		_ = claims.Delete(context.WithoutCancel(ctx), name(i), metav1.DeleteOptions{}) // If the claim remains, waitSettled expects it to be bound.
	}
	i := 0
	for ; ctx.Err() == nil; i++ {
		claim := fixture.Claim(name(i)).Class(class).Size("1Mi").Namespace(s.Namespace).Obj()
		begin := time.Now()
		if claim, err := claims.Create(ctx, claim, metav1.CreateOptions{}); err == nil {
			created = append(created, createdClaim{string(claim.UID), begin})
		}
		if i >= most {
			remove(i - most)
		}
		select {
		case <-ctx.Done():
		case <-time.After(20 * time.Millisecond):
		}
	}
	for left := max(0, i-most); left < i; left++ {
		remove(left)
	}
	return created
}
