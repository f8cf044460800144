package cluster

import (
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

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
				time.Sleep(tc.eventAfter)
				synctest.Wait()
				sent := time.Now()
				_, err := clients.Events.CoreV1().Events("default").Create(t.Context(), &corev1.Event{}, metav1.CreateOptions{})
				if err != nil || time.Since(sent) != tc.want {
					t.Errorf("the event took %s, error %v; want %s", time.Since(sent), err, tc.want)
				}
			})
		})
	}
}
