package cluster

import (
	"net/http"
	"sync/atomic"
	"time"

	utilnet "k8s.io/apimachinery/pkg/util/net"
)

// fallbackPeriod is how long requests avoid a connection that has failed. It outlasts the 90 seconds
// after which client-go closes an idle connection, so that the next request opens a new one.
const fallbackPeriod = 2 * time.Minute

// connectionFallback serves the client for the Leases that record CreateVolume calls, which has its own
// connection. After a timeout or a 5xx there, it diverts requests to the main connection. Behind a load
// balancer, the failed connection may be the only one that leads to an API server that has lost etcd.
// Such a server still responds to pings, and our retries would keep the connection open for good.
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
