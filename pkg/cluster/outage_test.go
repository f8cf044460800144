package cluster

import (
	"context"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/klog/v2"
)

// outageSamples is how often a test plays an outage, whose pauses are random.
const outageSamples = 100

// resumption is what one cache did after its watch was refused. Times count from that refusal.
type resumption struct {
	resumed  bool
	took     time.Duration
	requests []time.Duration
}

// playOutage lets many caches resume a watch that has just been refused. respond gets the time of
// each of their requests, and returns its error.
func playOutage(t *testing.T, onNode bool, respond func(at time.Duration) error) []resumption {
	t.Helper()
	results := make([]resumption, outageSamples)
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		var running sync.WaitGroup
		for i := range results {
			result := &results[i]
			request := func() error {
				result.requests = append(result.requests, time.Since(began))
				return respond(time.Since(began))
			}
			c := &Cache{
				fromWatchCache: onNode,
				list: func(context.Context, metav1.ListOptions) (runtime.Object, error) {
					return &corev1.PersistentVolumeList{}, request()
				},
				watch: func(context.Context, metav1.ListOptions) (watch.Interface, error) { return watch.NewFake(), request() },
			}
			running.Go(func() {
				ctx := klog.NewContext(t.Context(), klog.Logger{})
				_, err := c.resumeAfterOutage(ctx, metav1.ListOptions{ResourceVersion: "7"}, syscall.ECONNREFUSED)
				result.resumed, result.took = err == nil, time.Since(began)
			})
		}
		running.Wait()
	})
	return results
}

// failFor returns an API server that fails with err until end.
func failFor(end time.Duration, err error) func(time.Duration) error {
	return func(at time.Duration) error {
		if at < end {
			return err
		}
		return nil
	}
}

func TestWatchResumesOnlyAfterAShortOutage(t *testing.T) {
	t.Parallel()
	for _, err := range []error{syscall.ECONNREFUSED, apierrors.NewTooManyRequests("starting", 0)} {
		for seconds, want := range map[time.Duration]int{8: outageSamples, 10: outageSamples, 12: outageSamples, 14: outageSamples, 16: 0} {
			for _, onNode := range []bool{false, true} {
				resumed := 0
				for _, result := range playOutage(t, onNode, failFor(seconds*time.Second, err)) {
					if result.resumed {
						resumed++
					}
				}
				if resumed != want {
					t.Errorf("%q for %s, on a node: %t; %d watches resume, want %d", err, seconds*time.Second, onNode, resumed, want)
				}
			}
		}
	}
}

func TestNodesBackOffAndSpreadTheirLastTry(t *testing.T) {
	t.Parallel()
	lastTries := map[time.Duration]bool{}
	for _, result := range playOutage(t, true, failFor(time.Hour, syscall.ECONNREFUSED)) {
		// The backoff of client-go has room for four tries.
		if len(result.requests) > 4+1 {
			t.Fatalf("a node sends requests at %v", result.requests)
		}
		lastTries[result.requests[len(result.requests)-1]] = true
	}
	if len(lastTries) < outageSamples/2 {
		t.Errorf("%d nodes make their last try at only %d different times", outageSamples, len(lastTries))
	}
}

// Without the last try, the fourth pause would end within 24 s, and most caches would list then.
func TestLastTryDoesNotDelayTheList(t *testing.T) {
	t.Parallel()
	late := 0
	for _, result := range playOutage(t, true, failFor(time.Hour, syscall.ECONNREFUSED)) {
		if result.took > 24*time.Second {
			late++
		}
	}
	if late > outageSamples/2 {
		t.Errorf("%d of %d caches wait for more than 24 s before they list", late, outageSamples)
	}
}

// While a request hangs, etcd can be restored just as well as while connections are refused.
func TestHungRequestCountsTowardsTheOutage(t *testing.T) {
	t.Parallel()
	for _, onNode := range []bool{false, true} {
		// Each request succeeds. A central cache sends two, of which only the second ends too late.
		hang := shortOutage
		if !onNode {
			hang = shortOutage * 2 / 3
		}
		for _, result := range playOutage(t, onNode, func(time.Duration) error { time.Sleep(hang); return nil }) {
			if result.resumed {
				t.Fatalf("on a node: %t; the watch resumes after %s", onNode, result.took)
			}
		}
	}
}
