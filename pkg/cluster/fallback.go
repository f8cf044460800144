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

// connectionFallback is HTTP middleware for the Leases that record CreateVolume calls, whose client has
// its own connection. After a timeout or a 5xx on that connection, requests use the main connection.
//
// Behind a load balancer, the failed connection may be the only one that leads to an API server
// that has lost etcd. That server still responds to pings, and our retries would keep the
// connection open for good.
type connectionFallback struct {
	main     http.RoundTripper
	failedAt atomic.Pointer[time.Time]
}

// send sends a request on the client's own connection, unless that connection has recently failed. A
// failed request isn't repeated on the main connection, because it may have taken effect.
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
