package operations

import (
	"fmt"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/backoff"
)

const (
	// recordWait is how long a call waits for its record, and maxWait how long a deletion waits for the clearing of one,
	// if the API server gives no definite answer.
	recordWait = 5 * time.Second
	maxWait    = 30 * time.Second
	// retryStart and retryMax bound the exponential backoff after failed requests.
	retryStart = 250 * time.Millisecond
	retryMax   = 30 * time.Second
	// outageExpiry ends an outage that no failure confirms any more. It is longer than a retry with its delay.
	outageExpiry = 2 * retryMax
)

var (
	errLimit    = fmt.Errorf("all %d Leases for operations are in use", maxLeases)
	errNoAnswer = fmt.Errorf("the Lease was not written within %s", recordWait)
)

// outage is a series of failed requests of one kind. All claims share it, so that they wait for it once and not each.
// The zero value means that the last request has succeeded.
type outage struct {
	err         error
	since, last time.Time // start of the first failed request, end of the last
	failures    int
	retryAt     time.Time
	// paused reports that no retries confirm the outage, so it must not expire.
	paused bool
}

func (o *outage) fail(err error, sent, now time.Time) {
	if o.cause(sent) == nil {
		*o = outage{since: sent}
	}
	if apierr.Refused(err) && !apierr.Refused(o.err) { // an API server that starts refuses everything for a moment
		o.failures = 0
		o.retryAt = time.Time{}
	}
	o.err = err
	o.last = now
	if !now.Before(o.retryAt) { // concurrent requests count as one
		o.retryAt = now.Add(backoff.Delay(retryStart, retryMax, o.failures))
		o.failures++
	}
}

// cause returns the last error, nil if there is no outage.
func (o *outage) cause(now time.Time) error {
	if !o.paused && now.Sub(o.last) > outageExpiry {
		return nil
	}
	return o.err
}

// deadline returns when a wait that began at start must end, if it may take that long.
func (o *outage) deadline(start, now time.Time, longest time.Duration) time.Time {
	switch err := o.cause(now); {
	case apierr.Refused(err):
		return now
	case err != nil && o.since.Before(start):
		start = o.since
	}
	return start.Add(longest)
}

// outlasts reports whether waits of that length for these requests have ended.
func (o *outage) outlasts(wait time.Duration, now time.Time) bool {
	return !now.Before(o.deadline(now, now, wait))
}

// failsOpen reports whether no call waits for these requests any more.
func (o *outage) failsOpen(now time.Time) bool { return o.outlasts(recordWait, now) }

// Only the message tells the causes of a 403 apart. All of them fail open, whatever it says.

func lacksRight(err error) bool {
	return apierrors.IsForbidden(err) && strings.Contains(err.Error(), ` resource "leases" in API group `)
}

// withRule adds the missing RBAC rule to the error of a request with that verb.
func withRule(err error, verb string) error {
	if !lacksRight(err) {
		return err
	}
	const rule = `{apiGroups: ["coordination.k8s.io"], resources: [leases], verbs: [%s]}`
	return fmt.Errorf("%w, add the rule "+rule+": %w", cluster.ErrNotGranted, verb, err)
}
