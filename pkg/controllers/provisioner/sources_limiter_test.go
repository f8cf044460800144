package provisioner

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// atMost sets MaxCreatesPerSource.
func atMost(n int) func(*setup) {
	return func(cfg *setup) { cfg.MaxCreatesPerSource = n }
}

// log returns each CreateVolume call as "<second> <claim>".
func (w *world) log() []string {
	var lines []string
	for _, m := range w.driver.createCalls() {
		lines = append(lines, fmt.Sprintf("%d %s", int(m.at.Round(time.Second)/time.Second), strings.TrimPrefix(m.name, "pvc-uid-of-")))
	}
	slices.SortStableFunc(lines, func(a, b string) int { // calls of one moment come in any order
		var at, bt int
		_, _ = fmt.Sscan(a, &at)
		_, _ = fmt.Sscan(b, &bt)
		if at != bt {
			return at - bt
		}
		return strings.Compare(a, b)
	})
	return lines
}

func (w *world) logged(want ...string) {
	w.Helper()
	if diff := cmp.Diff(want, w.log()); diff != "" {
		w.Errorf("calls of CreateVolume (-want +got):\n%s", diff)
	}
}

// noPlacesLeft checks that the limiter has no state.
func (w *world) noPlacesLeft() {
	w.Helper()
	if n := w.c.sourceLimiter.Len(); n != 0 {
		w.Errorf("%d claims and sources are left", n)
	}
}

func slowly(n int) []answer {
	return slices.Repeat([]answer{{after: 5 * time.Second}}, n)
}

// Claims that wait for the limit of their source occupy no worker: other claims are provisioned.
func TestWaitingForSourceNeedsNoWorker(t *testing.T) {
	inWorld(t, atMost(1), func(t *testing.T, w *world) {
		w.driver.answers(slowly(7)...)
		w.origin("src")
		w.origin("other")
		for _, name := range []string{"a", "b", "c", "d"} {
			w.clone(name, "src")
			w.pass(time.Millisecond)
		}
		if told := w.events.having("Provisioning"); len(told) != 1 {
			t.Errorf("told %q, want what is said of the first", told)
		}
		if got := w.c.sourceLimiter.Waiting(); got != 3 {
			t.Errorf("%d wait, want 3", got)
		}
		w.clone("x", "other")
		w.pass(time.Second)
		w.claim("y") // a worker is free at 5 s
		w.pass(time.Minute)
		w.logged("0 a", "0 x", "5 b", "5 y", "10 c", "15 d")
		if got := w.driver.mostFrom("handle-pv-of-src"); got != 1 {
			t.Errorf("%d calls at once, want 1", got)
		}
		w.noPlacesLeft()
	})
}

func TestCallsPerSourceAreLimited(t *testing.T) {
	inWorld(t, func(cfg *setup) { cfg.MaxCreatesPerSource, cfg.CreateWorkers = 3, 10 }, func(t *testing.T, w *world) {
		w.driver.answers(slowly(20)...)
		w.origin("src")
		for i := range 7 {
			w.clone(fmt.Sprint("c", i), "src")
			w.pass(time.Millisecond)
		}
		w.pass(time.Minute)
		w.logged("0 c0", "0 c1", "0 c2", "5 c3", "5 c4", "5 c5", "10 c6")
		w.noPlacesLeft()
	})
}

// While the driver is busy with an operation, no new one starts. The next call for the busy operation is not limited by itself.
func TestBusyOperationCountsAgainstLimit(t *testing.T) {
	inWorld(t, atMost(1), func(t *testing.T, w *world) {
		w.driver.answers(noAnswer, answer{code: codes.Aborted}, answer{})
		w.origin("src")
		w.clone("a", "src")
		w.pass(time.Millisecond)
		w.clone("b", "src")
		w.pass(time.Hour)
		log := w.log()
		for i, want := range []string{"a", "a", "a", "b"} {
			if !strings.HasSuffix(log[i], want) {
				t.Fatalf("calls %q, want three of a and then b", log)
			}
		}
		w.noPlacesLeft()
	})
}

// An attempt that fails before the driver is called does not end the busy state, also after a restart.
func TestBusyOperationKeepsPlaceWithoutCall(t *testing.T) {
	t.Parallel()
	for name, restart := range map[string]bool{"same process": false, "next process": true} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, atMost(1), func(t *testing.T, w *world) { keepsItsPlace(t, w, restart) })
		})
	}
}

func keepsItsPlace(t *testing.T, w *world, restart bool) {
	t.Helper()
	w.driver.answers(answer{code: codes.Aborted})
	w.origin("src")
	w.put(fixture.Secret("default", "s", nil))
	w.put(fixture.Class("secret").Provisioner(driverName).
		Parameter(wellknown.ParamSecretName, "s").Parameter(wellknown.ParamSecretNamespace, "default").Obj())
	w.put(fixture.Claim("a").UID("uid-of-a").Class("secret").For(driverName).FromClaim("src").Obj())
	w.pass(time.Millisecond)
	w.clone("b", "src")
	w.api.failing(func(_, resource, _ string) error {
		if resource == "secrets" {
			return apierrors.NewInternalError(errors.New("away"))
		}
		return nil
	})
	if restart {
		w.die()
		w.start()
	}
	w.pass(time.Minute)
	w.logged("0 a")
	w.api.failing(nil)
	w.pass(time.Minute)
	if log := w.log(); len(log) != 3 || !strings.HasSuffix(log[1], "a") || !strings.HasSuffix(log[2], "b") {
		t.Fatalf("calls %q, want two of a and then b", log)
	}
	w.noPlacesLeft()
}

// An operation that the driver never finishes blocks new ones for at most the longest back-off.
func TestBusyForever(t *testing.T) {
	inWorld(t, atMost(1), func(t *testing.T, w *world) {
		w.driver.answers(slices.Repeat([]answer{{code: codes.Aborted}}, 1000)...)
		w.origin("src")
		w.clone("a", "src")
		w.pass(time.Millisecond)
		w.clone("b", "src")
		w.pass(4 * time.Minute)
		if log := w.log(); slices.ContainsFunc(log, func(line string) bool { return strings.HasSuffix(line, "b") }) {
			t.Fatalf("calls %q, want none of b", log)
		}
		w.pass(2 * time.Minute)
		if log := w.log(); !slices.ContainsFunc(log, func(line string) bool { return strings.HasSuffix(line, "b") }) {
			t.Errorf("calls %q, want one of b", log)
		}
	})
}

// An unanswered operation that got a final error does not block others while it waits for its next call. That call precedes all waiting
// first calls.
func TestRetriesPrecedeFirstCalls(t *testing.T) {
	inWorld(t, atMost(1), func(t *testing.T, w *world) {
		w.driver.answers(append([]answer{aborted, final}, slices.Repeat([]answer{{after: 4 * time.Second}}, 9)...)...)
		w.origin("src")
		for _, name := range []string{"a", "b", "c", "d", "e"} {
			w.clone(name, "src")
			w.pass(time.Millisecond)
		}
		w.pass(time.Hour)
		// The second call of a would be repeated at 3 s, while b holds the seat until 5 s.
		w.logged("0 a", "1 a", "1 b", "5 a", "9 c", "13 d", "17 e")
		w.noPlacesLeft()
	})
}

// Operations of earlier processes count against the limit, and precede new ones.
func TestRecoveredOperationsAreLimited(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.driver.answers(madeInBad, madeInBad, madeInBad)
		w.origin("src")
		for _, name := range []string{"a", "b", "c"} {
			w.clone(name, "src")
		}
		w.pass(500 * time.Millisecond)
		w.die()
		if !w.recorded("a") || !w.recorded("b") || !w.recorded("c") {
			t.Fatal("not all are recorded")
		}
		w.driver.answers(slowly(9)...)
		w.driver.most = nil
		w.driver.running = nil
		w.clone("new", "src")
		atMost(1)(&w.cfg)
		w.cfg.CreateWorkers = 10
		w.start()
		w.pass(time.Minute)
		if got := w.driver.mostFrom("handle-pv-of-src"); got != 1 {
			t.Errorf("%d calls at once, want 1", got)
		}
		log := w.log()
		if len(log) != 7 || !strings.HasSuffix(log[6], "new") {
			t.Errorf("calls %q, want one more of each and the new one last", log)
		}
		for _, name := range []string{"a", "b", "c", "new"} {
			if w.pv("pvc-uid-of-"+name) == nil || w.recorded(name) {
				t.Errorf("%s has no PersistentVolume or is recorded", name)
			}
		}
		w.noPlacesLeft()
	})
}

// protectedOrigin is origin for a claim that already has the finalizer of a source.
func (w *world) protectedOrigin(name string) {
	w.Helper()
	w.origin(name)
	w.change(name, func(claim *corev1.PersistentVolumeClaim) {
		claim.Finalizers = append(claim.Finalizers, wellknown.FinalizerCloneSource)
	})
}

// A stop finishes operations that are not recorded one after the other. It starts no waiting first call.
func TestStopKeepsLimitPerSource(t *testing.T) {
	inWorld(t, atMost(1), func(t *testing.T, w *world) {
		w.protectedOrigin("src")
		w.api.failing(forbidLeases)
		w.driver.answers(noStatus, noStatus, answer{after: 2 * time.Second}, answer{after: 2 * time.Second})
		for _, name := range []string{"a", "b"} {
			w.clone(name, "src")
			w.pass(time.Millisecond)
		}
		w.clone("c", "src") // at once busy, so that its seat is reserved
		w.pass(100 * time.Millisecond)
		w.term(drainTime)
		if got := w.driver.mostFrom("handle-pv-of-src"); got != 1 {
			t.Errorf("%d calls at once, want 1", got)
		}
		for _, name := range []string{"a", "b"} {
			if w.pv("pvc-uid-of-"+name) == nil {
				t.Errorf("%s was lost, calls %q", name, w.log())
			}
		}
	})
}

// The same with a call that was running when the stop began: the operations wait for its end.
func TestStopKeepsLimitBesideRunningCall(t *testing.T) {
	inWorld(t, atMost(1), func(t *testing.T, w *world) {
		w.protectedOrigin("src")
		w.api.failing(forbidLeases)
		w.driver.answers(noStatus, answer{after: 3 * time.Second}, answer{after: 2 * time.Second})
		w.clone("a", "src")
		w.pass(time.Millisecond)
		w.clone("b", "src")
		w.pass(100 * time.Millisecond)
		w.term(drainTime)
		w.logged("0 a", "0 b", "3 a")
		if got := w.driver.mostFrom("handle-pv-of-src"); got != 1 {
			t.Errorf("%d calls at once, want 1", got)
		}
	})
}

// The seat of a claim that is deleted while it waits goes to the next one.
func TestDeletedClaimLeavesQueue(t *testing.T) {
	inWorld(t, atMost(1), func(t *testing.T, w *world) {
		w.driver.answers(slowly(9)...)
		w.origin("src")
		for _, name := range []string{"a", "b", "c"} {
			w.clone(name, "src")
			w.pass(time.Millisecond)
		}
		w.remove(w.live("b"))
		w.pass(time.Minute)
		w.logged("0 a", "5 c")
		w.noPlacesLeft()
	})
}

// With random errors and deletions, the limit is never exceeded, every remaining claim gets its volume, and no state is left.
func TestLimitWithRandomErrors(t *testing.T) {
	t.Parallel()
	for seed := range uint64(30) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 7)) //nolint:gosec // a seed that is always the same
			limit := 1 + random.IntN(3)
			inWorld(t, func(cfg *setup) { cfg.MaxCreatesPerSource, cfg.CreateWorkers = limit, 1+random.IntN(8) }, func(t *testing.T, w *world) {
				kinds := []answer{{}, final, exists, noAnswer, madeInBad, noStatus, {code: codes.Aborted}, {code: codes.Unavailable}, {code: codes.InvalidArgument}}
				script := make([]answer, 60)
				for i := range script {
					script[i] = kinds[random.IntN(len(kinds))]
					script[i].after = time.Duration(random.IntN(9000)) * time.Millisecond
				}
				w.driver.answers(script...)
				sources := []string{"src", "other"}
				for _, source := range sources {
					w.origin(source)
				}
				stay := map[string]bool{}
				for i := range 20 {
					name := fmt.Sprint("c", i)
					w.clone(name, sources[random.IntN(2)])
					stay[name] = true
					w.pass(time.Duration(random.IntN(3000)) * time.Millisecond)
					if gone := fmt.Sprint("c", random.IntN(i+1)); random.IntN(5) == 0 && stay[gone] {
						w.remove(w.live(gone))
						delete(stay, gone)
					}
				}
				w.pass(6 * time.Hour)
				for _, source := range sources {
					if got := w.driver.mostFrom("handle-pv-of-" + source); got > limit {
						t.Errorf("%d calls at once from %s, want at most %d", got, source, limit)
					}
				}
				for name := range stay {
					if w.pv("pvc-uid-of-"+name) == nil {
						t.Errorf("%s has no volume", name)
					}
				}
				w.noPlacesLeft()
			})
		})
	}
}
