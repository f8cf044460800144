package election

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"
	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordinationv1client "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

// leaseRule is the RBAC rule that leader election needs, as it is written in a Role.
const leaseRule = `apiGroups: ["coordination.k8s.io"], resources: ["leases"], verbs: ["get", "watch", "create", "update"]`

type leaseAPI = coordinationv1client.LeaseInterface

// leaseClient reads and writes the leader election Lease, and logs requests that fail. Its methods
// may be called concurrently.
type leaseClient struct {
	cfg *Config
	// name is the name of the Lease.
	name string
	// leading reports whether this process is the leader, which decides how a failure is logged.
	leading func() bool
	// logForbidden and logFailed limit the rate of log lines.
	logForbidden rate.Sometimes
	logFailed    rate.Sometimes

	// mu guards the following fields.
	mu sync.Mutex
	// anySucceeded reports whether any request has succeeded.
	anySucceeded bool
	// initialRefusal is the latest refusal. It is nil from the first successful request on.
	initialRefusal error
	// writeRefusal is the latest refusal of a write, unless a write has succeeded since.
	writeRefusal error
}

func newLeaseClient(cfg *Config, name string, leading func() bool) *leaseClient {
	return &leaseClient{
		cfg:          cfg,
		name:         name,
		leading:      leading,
		logForbidden: rate.Sometimes{Interval: logInterval},
		logFailed:    rate.Sometimes{Interval: logInterval},
	}
}

// request sends one request for the Lease, with a timeout. A panic of the client becomes an error.
func (c *leaseClient) request(ctx context.Context, verb string,
	send func(context.Context, leaseAPI) (*coordinationv1.Lease, error),
) (lease *coordinationv1.Lease, err error) {
	requestCtx, cancel := context.WithTimeout(ctx, max(time.Second, c.cfg.RenewDeadline))
	defer cancel()
	err = loop.Guard(requestCtx, component, func() (err error) {
		lease, err = send(requestCtx, c.cfg.Leases.Leases(c.cfg.Namespace))
		return err
	})
	if err != nil {
		lease = nil
	}

	if apierrors.IsNotFound(err) && verb != "create" {
		// A missing Lease isn't logged as a failure. Nor does it count as a success for readiness,
		// because a create may still be refused.
		return nil, err
	}
	err = c.withRemedy(err)
	c.noteAnswer(verb, err)
	c.reportFailure(klog.FromContext(ctx), verb, err)
	return lease, err
}

// withRemedy adds advice to errors whose text doesn't say how to fix them.
func (c *leaseClient) withRemedy(err error) error {
	switch {
	case apierrors.IsNotFound(err):
		return fmt.Errorf("%w: create the namespace, or name another with --leader-election-namespace", err)
	case apierrors.IsInvalid(err) && c.name != strings.ToLower(c.name):
		return fmt.Errorf("%w: the lease is named after the driver, so leader election needs a driver name in lower case",
			err)
	}
	return err
}

// get reads the lease. It returns nil without an error if there is none.
func (c *leaseClient) get(ctx context.Context) (*coordinationv1.Lease, error) {
	lease, err := c.request(ctx, "get", func(ctx context.Context, leases leaseAPI) (*coordinationv1.Lease, error) {
		return leases.Get(ctx, c.name, metav1.GetOptions{})
	})
	if apierrors.IsNotFound(err) {
		return nil, nil //nolint:nilnil // The Lease does not exist.
	}
	return lease, err
}

// write creates the lease if it has no resource version, and updates it otherwise.
func (c *leaseClient) write(ctx context.Context, lease *coordinationv1.Lease) (*coordinationv1.Lease, error) {
	if lease.ResourceVersion == "" {
		return c.request(ctx, "create", func(ctx context.Context, leases leaseAPI) (*coordinationv1.Lease, error) {
			return leases.Create(ctx, lease, metav1.CreateOptions{})
		})
	}
	return c.request(ctx, "update", func(ctx context.Context, leases leaseAPI) (*coordinationv1.Lease, error) {
		return leases.Update(ctx, lease, metav1.UpdateOptions{})
	})
}

// noteAnswer stores a success or a refusal for Leader.Ready, and ignores other errors. Bad
// credentials count as a refusal here, although they may be temporary. The requests are retried
// anyway, and a process that never had valid credentials must not look ready.
func (c *leaseClient) noteAnswer(verb string, err error) {
	if err != nil && !apierr.Refused(err) && !apierr.Denied(err) {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.anySucceeded {
		c.anySucceeded = err == nil
		c.initialRefusal = err
	}
	if verb != "get" {
		c.writeRefusal = err
	}
}

// refusal returns why the Lease can't be used, or nil. Until a request has succeeded, any refusal
// counts. After that, only a refused write counts, and only if needsWrite is set.
func (c *leaseClient) refusal(needsWrite bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.initialRefusal == nil && needsWrite {
		return c.writeRefusal
	}
	return c.initialRefusal
}

// reportFailure logs err, which may be nil. Errors of one kind are logged at most every 30 seconds.
func (c *leaseClient) reportFailure(logger klog.Logger, verb string, err error) {
	lease := klog.KRef(c.cfg.Namespace, c.name)
	switch {
	case err == nil, errors.Is(err, context.Canceled):
		// The request succeeded, or this process canceled it.
	case apierrors.IsConflict(err), apierrors.IsAlreadyExists(err):
		logger.V(2).Info("Another process wrote the leader lease first", "lease", lease)
	case apierrors.IsForbidden(err):
		c.logForbidden.Do(func() {
			logger.Error(err, "Access to the leader Lease is forbidden; add this RBAC rule",
				"lease", lease, "namespace", c.cfg.Namespace, "rule", leaseRule)
		})
	case c.leading():
		c.logFailed.Do(func() { logger.Error(err, "Cannot renew the leader lease", "lease", lease, "verb", verb) })
	default:
		c.logFailed.Do(func() { logger.Error(err, "Cannot contend for the leader lease", "lease", lease, "verb", verb) })
	}
}

// holderOf returns the holder of the Lease, or "" if the Lease is nil or has no holder.
func holderOf(lease *coordinationv1.Lease) string {
	if lease == nil {
		return ""
	}
	return ptr.Deref(lease.Spec.HolderIdentity, "")
}
