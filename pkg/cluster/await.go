package cluster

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

	"github.com/csi-sidecars/external-provisioner/pkg/base/backoff"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
)

// This file makes an outage of the API server count as a single failure of an informer. client-go
// doubles its backoff after each failure, up to a minute, and shared informers can't configure that.
// Otherwise, a cache would stay stale for that long after the server is back.

const (
	// The pause between two probes grows from firstPause to longestPause. Jitter can double it.
	firstPause   = 250 * time.Millisecond
	longestPause = 2 * time.Second
	// After quickDenials responses of 401 or 403, the permission is probably missing for good. The
	// probes then slow down to deniedPause, to spare the audit log.
	quickDenials = 60
	deniedPause  = 30 * time.Second
)

type listFunc[L runtime.Object] = func(context.Context, metav1.ListOptions) (L, error)

// AwaitServer returns immediately unless err shows that the API server is unavailable. In that case, it
// keeps listing one item until the server is back or ctx ends, and passes each failure to report.
func AwaitServer[L runtime.Object](ctx context.Context, err error, list listFunc[L], report func(error)) {
	probeWhile(ctx, isUnavailable, err, list, report)
}

// AwaitAccess is like AwaitServer, but also waits while the API server responds with 401 or 403. Call it
// only after a failed list, not after a failed watch. If an informer may list but not watch, it
// stays current only by listing again, and waiting would delay those lists.
func AwaitAccess[L runtime.Object](ctx context.Context, err error, list listFunc[L], report func(error)) {
	probeWhile(ctx, func(err error) bool { return isUnavailable(err) || apierr.Denied(err) }, err, list, report)
}

func probeWhile[L runtime.Object](
	ctx context.Context, isOutage func(error) bool, err error, list listFunc[L], report func(error),
) {
	denials := 0
	for failures := 0; isOutage(err) && ctx.Err() == nil; failures++ {
		report(err)
		pause := backoff.Delay(firstPause, longestPause, failures)
		if apierr.Denied(err) {
			denials++
			if denials >= quickDenials {
				pause = deniedPause
			}
		}

		select {
		case <-ctx.Done():
		case <-time.After(wait.Jitter(pause, 1)):
			// The request has no timeout, or a server that is merely slow would never count as reachable.
			_, err = list(ctx, metav1.ListOptions{Limit: 1})
		}
	}
}

// isUnavailable reports whether the request got no response, a 503, or a 502 or 504 from a load
// balancer. An overloaded API server responds with its own 429 or 504, and client-go's backoff
// handles that case.
func isUnavailable(err error) bool {
	if response, ok := errors.AsType[*apierrors.StatusError](err); ok {
		switch response.Status().Code {
		case http.StatusServiceUnavailable:
			return true // While k3s starts, it sends this code with a Status object.
		case http.StatusBadGateway, http.StatusGatewayTimeout:
			return apierrors.IsUnexpectedServerError(err) // Without a Status object, it is a load balancer's.
		}
		return false
	}
	var transportErr net.Error
	return errors.As(err, &transportErr)
}
