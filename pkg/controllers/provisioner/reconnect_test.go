package provisioner

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
)

func withLateRetries(cfg *setup) { cfg.RetryStart = 3 * time.Minute }

func TestDriverRestartRetriesCreationAndDeletion(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		failure answer
		retryAt int
	}{
		"a final error":                           {final, 10},
		"InvalidArgument":                         {answer{code: codes.InvalidArgument}, 10},
		"the driver's own Unavailable":            {away, 10},
		"a timeout":                               {answer{code: codes.DeadlineExceeded, cutOff: true}, 10},
		"a call that may have crashed the driver": {answer{code: codes.Unavailable, cutOff: true}, 180},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, withLateRetries, func(t *testing.T, w *world) {
				w.driver.answers(tc.failure)
				w.driver.deletes = []answer{tc.failure}
				w.claim("c")
				w.put(released().Obj())
				w.pass(10 * time.Second)
				w.driver.reconnect()
				w.pass(10 * time.Minute)
				w.calls(0, tc.retryAt)
				if calls := w.driver.deleteCalls(); len(calls) != 2 || int(calls[1].at.Seconds()) != tc.retryAt {
					t.Errorf("DeleteVolume calls %v, want the second after %d s", calls, tc.retryAt)
				}
			})
		})
	}
}

// The claims that are woken by the success of others wait neither for their pause nor for --retry-interval-start.
func TestDriverRestartEndsThePauseOfAllCuredClaims(t *testing.T) {
	inWorld(t, withLateRetries, func(t *testing.T, w *world) {
		const claims = 30
		w.driver.answers(slices.Repeat([]answer{{code: codes.InvalidArgument}}, claims)...)
		for i := range claims {
			w.claim(fmt.Sprint("c", i))
		}
		w.pass(10 * time.Second)
		w.driver.reconnect()
		w.pass(time.Second)
		if got := w.driver.volumeCount(); got != claims {
			t.Errorf("%d volumes, want %d", got, claims)
		}
	})
}

func TestPauseBeginsAgainIfTheRestartDidNotHelp(t *testing.T) {
	inWorld(t, nil, func(_ *testing.T, w *world) {
		invalid := answer{code: codes.InvalidArgument}
		w.driver.answers(noAnswer, invalid, invalid)
		w.claim("c")
		w.pass(10 * time.Second)
		w.driver.reconnect()
		w.pass(10 * time.Minute)
		w.calls(0, 1, 10, 310)
	})
}

func TestDriverThatKeepsRestartingGetsFewAdditionalCalls(t *testing.T) {
	t.Parallel()
	const claims, restarts, duration = 5000, 20, 10 * time.Minute
	for _, code := range []codes.Code{codes.Internal, codes.InvalidArgument} {
		t.Run(code.String(), func(t *testing.T) {
			inWorld(t, withoutRecords, func(t *testing.T, w *world) {
				w.driver.answers(slices.Repeat([]answer{{code: code}}, 12*claims)...)
				// These tests have no jitter, so one claim shows how many calls each would make without restarts.
				w.claim("c0")
				w.pass(duration)
				usual := len(w.driver.createCalls())
				w.die()
				w.pass(resync - duration) // No resync must fall into the next ten minutes either.
				for i := 1; i < claims; i++ {
					w.claim(fmt.Sprint("c", i))
				}
				w.silent = true
				w.start()
				for range restarts {
					w.pass(duration / restarts / 3)
					w.driver.reconnect()
					w.pass(duration / restarts / 3 * 2)
				}
				with, without := len(w.driver.createCalls())-usual, usual*claims
				t.Logf("%d calls with restarts, %d without", with, without)
				if with <= without || with > without*105/100 {
					t.Error("want additional calls, but at most 5%")
				}
			})
		})
	}
}
