package operations

import (
	"fmt"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/base/backoff"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
)

const (
	// recordWait is how long a CreateVolume call waits for its operation to be recorded in a Lease,
	// if the API server gives no definite answer.
	recordWait = 5 * time.Second
	// maxWait is how long the deletion of a volume waits for its record to be cleared, if the API
	// server gives no definite answer. It also limits the search for existing Leases.
	maxWait = 30 * time.Second
	// retryStart and retryMax bound the exponential backoff after failed requests.
	retryStart = 250 * time.Millisecond
	retryMax   = 30 * time.Second
	// outageExpiry is how long after its last failure an outage is considered over. It is longer
	// than a retry and its backoff together.
	outageExpiry = 2 * retryMax
)

var (
	errLimit    = fmt.Errorf("all %d Leases for operations are in use", maxLeases)
	errNoAnswer = fmt.Errorf("the Lease was not written within %s", recordWait)
)

// outage is a series of failed requests of one kind, such as creating Leases. All claims share it,
// so that each claim doesn't have to wait to find out that the requests fail. The zero value means
// that the last request succeeded.
type outage struct {
	// err is the error of the latest request.
	err error
	// since is when the first failed request was sent.
	since time.Time
	// last is when the latest failed request ended.
	last time.Time

	// failures counts the steps of the backoff, which ends at retryAt.
	failures int
	retryAt  time.Time
	// paused reports that the retries are paused, so the outage must not expire for lack of failures.
	paused bool
}

// fail adds a failed request to the outage, or starts a new outage, and advances the backoff.
func (o *outage) fail(err error, sent, now time.Time) {
	if o.cause(sent) == nil {
		*o = outage{since: sent}
	}

	// Restart the backoff at the first refusal, because an API server that is starting refuses
	// everything for a moment.
	if apierr.Refused(err) && !apierr.Refused(o.err) {
		o.failures = 0
		o.retryAt = time.Time{}
	}
	o.err = err
	o.last = now

	// Concurrent requests count as one failure.
	if !now.Before(o.retryAt) {
		o.retryAt = now.Add(backoff.Delay(retryStart, retryMax, o.failures))
		o.failures++
	}
}

// cause returns the latest error, or nil if there is no outage.
func (o *outage) cause(now time.Time) error {
	if !o.paused && now.Sub(o.last) > outageExpiry {
		return nil
	}
	return o.err
}

// deadline returns when a caller that began to wait at start must give up. The wait lasts maxDuration,
// counted from the start of the outage if that is earlier. A refusal ends the wait immediately.
func (o *outage) deadline(start, now time.Time, maxDuration time.Duration) time.Time {
	switch err := o.cause(now); {
	case apierr.Refused(err):
		return now
	case err != nil && o.since.Before(start):
		start = o.since
	}
	return start.Add(maxDuration)
}

// outlasts reports whether a wait of the given length would end immediately, because the outage has
// lasted that long or the requests are refused.
func (o *outage) outlasts(wait time.Duration, now time.Time) bool {
	return !now.Before(o.deadline(now, now, wait))
}

// isPersistent reports whether the requests are refused, or have been failing for recordWait.
// CreateVolume calls then go ahead without waiting for these requests.
func (o *outage) isPersistent(now time.Time) bool { return o.outlasts(recordWait, now) }

// lacksPermission reports whether RBAC denied a request for Leases. Only the message distinguishes
// that from other causes of a 403. The Store continues without a Lease after any of them.
func lacksPermission(err error) bool {
	return apierrors.IsForbidden(err) && strings.Contains(err.Error(), ` resource "leases" in API group `)
}

// withRule adds the missing RBAC rule to err if a request with the given verb lacked permission.
func withRule(err error, verb string) error {
	if !lacksPermission(err) {
		return err
	}
	const rule = `{apiGroups: ["coordination.k8s.io"], resources: [leases], verbs: [%s]}`
	return fmt.Errorf("%w, add the rule "+rule+": %w", cluster.ErrNotGranted, verb, err)
}
