// Package outage makes an outage of the API server count as a single failure of an informer. client-go doubles its
// backoff after each failure, up to a minute, and shared informers cannot configure that. Without this package, a cache
// would stay stale for that long after the server is back.
package outage

import (
	"context"
	"errors"
	"net"
	"net/http"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/backoff"
)

// Jitter makes each pause up to twice as long.
const firstPause, longestPause = 250 * time.Millisecond, 2 * time.Second

// Await returns immediately unless err shows that the API server is unreachable. In that case it lists one item until
// the server responds or ctx ends, and passes each failure to report.
func Await[L runtime.Object](ctx context.Context, err error, list func(context.Context, metav1.ListOptions) (L, error), report func(error)) {
	for failures := 0; isUnreachable(err) && ctx.Err() == nil; failures++ {
		report(err)
		select {
		case <-ctx.Done():
		case <-time.After(wait.Jitter(backoff.Delay(firstPause, longestPause, failures), 1)):
			// The request has no timeout of its own, or a server that is merely slow would never count as reachable.
			_, err = list(ctx, metav1.ListOptions{Limit: 1})
		}
	}
}

// isUnreachable reports whether the request got no response, or only a load balancer's. An API server that responds is
// protected by the backoff of client-go.
func isUnreachable(err error) bool {
	if response, ok := errors.AsType[*apierrors.StatusError](err); ok {
		code := response.Status().Code
		isGatewayError := code == http.StatusBadGateway || code == http.StatusServiceUnavailable || code == http.StatusGatewayTimeout
		return isGatewayError && apierrors.IsUnexpectedServerError(err) // The API server would have sent a Status object.
	}
	var transportErr net.Error
	return errors.As(err, &transportErr)
}
