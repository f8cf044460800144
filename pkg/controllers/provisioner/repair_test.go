package provisioner

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// withJitter runs the test for many seeds, one at a time. Its caller must not be a parallel test,
// because the jitter is that of the whole process.
func withJitter(t *testing.T, seeds uint64, edit func(*setup), test func(w *world)) {
	t.Helper()
	for seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Cleanup(loop.SeedJitter(seed))
			t.Run("world", func(t *testing.T) {
				inWorld(t, edit, func(_ *testing.T, w *world) {
					w.silent = true
					w.restart()
					test(w)
				})
			})
		})
	}
}

// failAlways lets all calls for the claims get that response, and the others succeed.
func (w *world) failAlways(response answer, claims ...string) {
	w.driver.mu.Lock()
	defer w.driver.mu.Unlock()
	w.driver.byName = map[string]answer{}
	for _, claim := range claims {
		w.driver.byName["pvc-uid-of-"+claim] = response
	}
}

func (w *world) callsForC() []moment {
	return slices.DeleteFunc(w.driver.createCalls(), func(call moment) bool { return call.name != pvOfC })
}

func (w *world) putSecret(value string) {
	secret := fixture.Secret("default", "s", nil)
	secret.Data = map[string][]byte{"key": []byte(value)}
	secret.Annotations = map[string]string{"synced": time.Now().String()}
	w.put(secret)
}

func TestCallsAfterInvalidArgumentAreOnePauseApart(t *testing.T) {
	withJitter(t, 10, nil, func(w *world) {
		w.failAlways(answer{code: codes.InvalidArgument}, "c")
		w.claim("c")
		w.pass(31 * time.Minute)
		w.calls(0, 300, 600, 900, 1200, 1500, 1800)
	})
}

func TestRepairIsFollowedByACall(t *testing.T) {
	nothing := func(*world) {}
	loseSecret := func(w *world) {
		w.withSecret()
		w.remove(fixture.Secret("default", "s", nil))
	}
	for name, tc := range map[string]struct{ prepare, repair func(*world) }{
		"the class is recreated":  {nothing, func(w *world) { w.recreateClass(corrected) }},
		"a new claim succeeds":    {nothing, func(w *world) { w.claim("new") }},
		"the Secret is created":   {loseSecret, func(w *world) { w.putSecret("right") }},
		"the Secret is corrected": {(*world).withSecret, func(w *world) { w.putSecret("right") }},
	} {
		for _, code := range []codes.Code{codes.Internal, codes.Unavailable, codes.InvalidArgument} {
			t.Run(fmt.Sprint(name, " after ", code), func(t *testing.T) {
				withJitter(t, 10, nil, func(w *world) {
					tc.prepare(w)
					w.failAlways(answer{code: code}, "c", "d")
					w.claim("c")
					w.claim("d")
					w.pass(31 * time.Minute)

					w.failAlways(answer{})
					tc.repair(w)
					w.pass(30 * time.Second)
					w.wantTold(1, "ProvisioningSucceeded", "pvc-uid-of-c")
					w.wantTold(1, "ProvisioningSucceeded", "pvc-uid-of-d")
				})
			})
		}
	}
}

// callsInADay is what the backoff without jitter (296) and the resyncs (96) add up to.
const callsInADay = 392

func TestHopelessClaimGetsNoBlindRetries(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		disturb    func(w *world, round int)
		extraCalls int
	}{
		"nothing happens":               {func(*world, int) {}, 0},
		"the Secret's metadata changes": {func(w *world, _ int) { w.putSecret("value") }, 0},
		"other claims keep succeeding":  {func(w *world, round int) { w.claim(fmt.Sprint("healthy-", round)) }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.withSecret()
				w.failAlways(final, "c")
				w.claim("c")
				for round := range 72 {
					w.pass(20 * time.Minute)
					tc.disturb(w, round)
				}

				if got, want := len(w.callsForC()), callsInADay+tc.extraCalls; got != want {
					t.Errorf("%d calls, want %d", got, want)
				}
			})
		})
	}
}

func TestWhichClaimsANewSuccessWakes(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		edit              func(*setup)
		response          answer
		isClone, isOrphan bool
		wait              time.Duration
		wantCalls         int
	}{
		"an ordinary claim":     {response: final, wantCalls: 1},
		"its retry is due soon": {response: final, wait: 190 * time.Second},
		"a clone":               {response: final, isClone: true},
		"an orphan":             {response: away, isOrphan: true},
		"a lost connection":     {response: answer{code: codes.Unavailable, cutOff: true}},
		"a raised start":        {response: final, edit: func(cfg *setup) { cfg.RetryStart = 2 * time.Second }},
		"a raised maximum":      {response: final, edit: func(cfg *setup) { cfg.RetryMax = time.Hour }},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, tc.edit, func(t *testing.T, w *world) {
				w.failAlways(tc.response, "c")
				if tc.isClone {
					w.origin("source")
					w.clone("c", "source")
				} else {
					w.claim("c")
				}
				w.pass(0)
				if tc.isOrphan {
					w.removeClaim(w.live("c"), false)
				}
				w.pass(10*time.Minute + tc.wait)

				before := len(w.callsForC())
				w.claim("new")
				w.pass(2 * time.Second)
				if got := len(w.callsForC()) - before; got != tc.wantCalls {
					t.Errorf("%d early calls, want %d", got, tc.wantCalls)
				}
			})
		})
	}
}

func TestPollsOfSecretsAreBounded(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		edit          func(*setup)
		err           error
		after         time.Duration
		wantPerMinute int
	}{
		"in the first hour":  {after: 10 * time.Minute, wantPerMinute: 15},
		"after an hour":      {after: 61 * time.Minute},
		"after Forbidden":    {after: 10 * time.Minute, err: apierrors.NewForbidden(corev1.Resource("secrets"), "", errors.New("no"))},
		"in node deployment": {after: 10 * time.Minute, edit: onNode},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, tc.edit, func(t *testing.T, w *world) {
				var reads atomic.Int32
				w.api.failing(func(_, resource, _ string) error {
					if resource != "secrets" {
						return nil
					}
					reads.Add(1)
					return tc.err
				})
				polls := func() int { return int(reads.Load()) - len(w.events.having("ProvisioningFailed", "secret")) }

				w.put(plainClass().UID("class-1").
					Parameter("csi.storage.k8s.io/provisioner-secret-name", "${pvc.name}").
					Parameter("csi.storage.k8s.io/provisioner-secret-namespace", "default").Obj())
				for i := range 40 {
					name := fmt.Sprint("c", i)
					w.put(fixture.Claim(name).UID(name).Class("fast").For(driverName).SelectedNode("here").Obj())
				}
				w.pass(tc.after)
				if reads.Load() == 0 {
					t.Fatal("no claim has read its Secret")
				}

				before := polls()
				w.pass(10 * time.Minute)
				if got := polls() - before; got != 10*tc.wantPerMinute {
					t.Errorf("%d polls in ten minutes, want %d a minute", got, tc.wantPerMinute)
				}
			})
		})
	}
}

func TestNewSuccessEndsNoPauseThatHasJustBegun(t *testing.T) {
	inWorld(t, nil, func(_ *testing.T, w *world) {
		w.failAlways(answer{code: codes.InvalidArgument}, "c")
		w.claim("c")
		w.pass(5 * time.Second)
		w.claim("new")
		w.pass(time.Minute)
		w.calls(0, 5)
	})
}
