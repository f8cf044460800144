package cluster

import (
	"net/http"
	"sync/atomic"
	"time"

	utilnet "k8s.io/apimachinery/pkg/util/net"
)

// fallbackPeriod outlasts the 90 seconds after which client-go closes an idle connection, so that the next request
// opens a new one.
const fallbackPeriod = 2 * time.Minute

// connectionFallback diverts the requests for operation Leases to the main connection after their own has failed.
// Behind a load balancer, that one alone may lead to an API server that has lost etcd. Such a server still responds to
// pings, and our retries would keep the connection open for good.
type connectionFallback struct {
	main     http.RoundTripper
	failedAt atomic.Pointer[time.Time]
}

// send does not repeat a request that fails, because it may have taken effect.
func (f *connectionFallback) send(own http.RoundTripper, r *http.Request) (*http.Response, error) {
	if failedAt := f.failedAt.Load(); failedAt != nil && time.Since(*failedAt) < fallbackPeriod {
		return f.main.RoundTrip(r)
	}
	response, err := own.RoundTrip(r)
	isServerError := err == nil && response.StatusCode >= http.StatusInternalServerError
	if isServerError || utilnet.IsTimeout(err) {
		f.failedAt.Store(new(time.Now()))
	}
	return response, err
}
