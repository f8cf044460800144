package cluster

import (
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
)

// clientsServedBy returns clients without rate limits. serve returns the status code for a request.
func clientsServedBy(t *testing.T, serve func(*http.Request) int) *Clients {
	t.Helper()
	cfg := &rest.Config{Host: "http://api.test", Transport: roundTripper(func(r *http.Request) (*http.Response, error) {
		code := serve(r)
		if err := r.Context().Err(); err != nil {
			return nil, err
		}
		header := http.Header{"Content-Type": {"application/json"}, "Retry-After": {"8"}}
		return &http.Response{StatusCode: code, Header: header, Body: io.NopCloser(strings.NewReader("{}"))}, nil
	})}
	clients, err := NewClients(cfg, ClientConfig{Provisioning: Limits{QPS: -1}})
	if err != nil {
		t.Fatal(err)
	}
	return clients
}

func updateLease(ctx context.Context, client kubernetes.Interface, name string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	lease := &coordinationv1.Lease{Name: name}
	_, err := client.CoordinationV1().Leases("default").Update(ctx, lease, metav1.UpdateOptions{})
	return err
}

// The API server has one seat for the process, and 100 workers write Leases without a break.
func TestRenewalGetsThroughWithFewSeats(t *testing.T) {
	t.Parallel()
	for name, queueWait := range map[string]time.Duration{"refusing": time.Millisecond, "queuing": time.Minute} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				seat := make(chan struct{}, 1)
				clients := clientsServedBy(t, func(r *http.Request) int {
					select {
					case seat <- struct{}{}:
						time.Sleep(110 * time.Millisecond)
						<-seat
						return http.StatusOK
					case <-time.After(queueWait):
					case <-r.Context().Done():
					}
					return http.StatusTooManyRequests
				})
				var workers sync.WaitGroup
				t.Cleanup(workers.Wait)
				for range 100 {
					workers.Go(func() {
						for t.Context().Err() == nil {
							_ = updateLease(t.Context(), clients.Operations, "operation", time.Minute)
						}
					})
				}
				// With the default flags, there is time for these two attempts.
				for range 3 {
					time.Sleep(5 * time.Second)
					if updateLease(t.Context(), clients.Lease, "leader", 5*time.Second) == nil {
						continue
					}
					time.Sleep(time.Second)
					if err := updateLease(t.Context(), clients.Lease, "leader", 4*time.Second); err != nil {
						t.Fatalf("the lease has expired: %v", err)
					}
				}
			})
		})
	}
}

func TestPauseForRenewalEnds(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ refusedFor, want time.Duration }{
		"with the renewal":      {time.Second, time.Second},
		"when it does not help": {time.Hour, maxRenewalPause},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				clients := clientsServedBy(t, func(r *http.Request) int {
					if strings.HasSuffix(r.URL.Path, "leader") && time.Since(began) < tc.refusedFor {
						return http.StatusTooManyRequests
					}
					return http.StatusOK
				})
				go func() { _ = updateLease(t.Context(), clients.Lease, "leader", time.Minute) }()
				synctest.Wait()
				for _, want := range []time.Duration{tc.want, 0} {
					sent := time.Now()
					if err := updateLease(t.Context(), clients.Core, "other", time.Minute); err != nil || time.Since(sent) != want {
						t.Errorf("another request took %s, error %v; want %s", time.Since(sent), err, want)
					}
					time.Sleep(2 * time.Second)
				}
			})
		})
	}
}

func TestSlowRenewalAlonePausesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		clients := clientsServedBy(t, func(r *http.Request) int {
			if strings.HasSuffix(r.URL.Path, "leader") {
				time.Sleep(7 * time.Second)
			}
			return http.StatusOK
		})
		var renewal sync.WaitGroup
		defer renewal.Wait()
		renewal.Go(func() { _ = updateLease(t.Context(), clients.Lease, "leader", time.Minute) })
		time.Sleep(slowRenewal + time.Second)
		sent := time.Now()
		if err := updateLease(t.Context(), clients.Core, "other", time.Minute); err != nil || time.Since(sent) != 0 {
			t.Errorf("another request took %s, error %v; want no wait", time.Since(sent), err)
		}
	})
}

func TestEventsYieldToBursts(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		writes                 int
		take, eventAfter, want time.Duration
	}{
		"no burst":        {writes: burstRequests - 1, take: time.Minute},
		"short burst":     {writes: burstRequests, take: time.Second, want: time.Second},
		"long burst":      {writes: burstRequests, take: time.Minute, want: claimsHeadStart},
		"late in a burst": {writes: burstRequests, take: time.Minute, eventAfter: 10 * time.Second, want: maxEventYield},
		// Writes beyond maxWrites follow in further rounds.
		"slow writes": {writes: 10 * maxWrites, take: time.Second, eventAfter: 1500 * time.Millisecond, want: yieldedWrites * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				clients := clientsServedBy(t, func(r *http.Request) int {
					if r.Method == http.MethodPut {
						time.Sleep(tc.take)
					}
					return http.StatusOK
				})
				var writers sync.WaitGroup
				defer writers.Wait()
				for range tc.writes {
					writers.Go(func() { _ = updateLease(t.Context(), clients.Operations, "operation", time.Hour) })
				}
				synctest.Sleep(tc.eventAfter)
				sent := time.Now()
				_, err := clients.Events.CoreV1().Events("default").Create(t.Context(), &corev1.Event{}, metav1.CreateOptions{})
				if err != nil || time.Since(sent) != tc.want {
					t.Errorf("the event took %s, error %v; want %s", time.Since(sent), err, tc.want)
				}
			})
		})
	}
}
