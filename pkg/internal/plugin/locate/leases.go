package locate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/election"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// Search looks for the Leases of a driver in all namespaces.
type Search struct {
	Client kubernetes.Interface
	// Driver may be empty for the operations of all drivers.
	Driver string
	// Namespace is searched if all namespaces may not be read. If it is empty, that is an error.
	Namespace string
	// Node is searched if Leases may only be read by name; empty in central mode.
	Node string
}

// Operations returns the recorded operations, from as much of the cluster as may be read. unseen says what may not.
func (s Search) Operations(ctx context.Context) (records []operations.Record, unseen, err error) {
	leases := s.Client.CoordinationV1().Leases
	records, err = operations.ListByLabel(ctx, leases(metav1.NamespaceAll), s.Driver)
	if apierrors.IsForbidden(err) && s.Namespace != "" {
		unseen = errors.New("no permission to list Leases in other namespaces (see explain-rights.yaml)")
		records, err = operations.ListByLabel(ctx, leases(s.Namespace), s.Driver)
		if apierrors.IsForbidden(err) && s.Driver != "" {
			unseen = errors.New("no permission to list the Leases of other nodes and namespaces (see explain-rights.yaml)")
			records, err = operations.List(ctx, operations.Config{
				Leases: leases(s.Namespace), LeaseName: election.LeaseName(s.Driver), Driver: s.Driver, Node: s.Node,
			})
		}
	}
	if err != nil {
		return nil, nil, fmt.Errorf("read the operations: %w", err)
	}
	return records, unseen, nil
}

var (
	// ErrInactive means that the leader lease shows that no sidecar works.
	ErrInactive = errors.New("no sidecar is active")

	errNoLeases    = errors.New("no Lease shows a sidecar")
	errJustExpired = errors.New("the sidecar has just stopped, or the clocks differ")
)

// clockMargin is the tolerated difference between our clock and that of the sidecar.
const clockMargin = 30 * time.Second

// Leadership says which sidecar works for a driver in central mode.
type Leadership struct {
	// Holder is the holderIdentity of the Lease that shows an active sidecar, and Namespace is that of the Lease.
	Holder, Namespace string
	// Err is set if no Lease shows one. Unless it is ErrInactive, a sidecar may run all the same.
	Err error

	// lease is the leader lease, nil for none.
	lease *coordinationv1.Lease
}

// UnknownDriver is the Leadership for a sidecar whose driver is unknown.
var UnknownDriver = Leadership{Err: errors.New("no Lease or argument identifies its driver")}

// liveRecordAge is how long the renewal of a record shows that its holder is running. A sidecar with
// many operations declares longer Leases, which stay held for minutes after it has died.
const liveRecordAge = 90 * time.Second

// LeadershipOf returns the leader, else the holder of a live record. lease is the driver's leader lease. If it is nil,
// readErr is the error of reading it, or nil if it does not exist.
func LeadershipOf(driver string, lease *coordinationv1.Lease, readErr error, records []operations.Record, now time.Time) Leadership {
	l := Leadership{lease: lease}
	switch {
	case lease != nil:
		l.Err = checkHeld(lease, now)
	case readErr != nil:
		l.Err = fmt.Errorf("look for the leader lease of driver %s: %w", driver, readErr)
	default:
		l.Err = fmt.Errorf("%w of driver %s: either none is running, or it does not use leader election", errNoLeases, driver)
	}
	if l.Err == nil {
		return Leadership{Holder: holderOf(lease), Namespace: lease.Namespace, lease: lease}
	}
	for _, r := range records {
		isLive := r.Held(now) && now.Sub(Renewed(r.Lease)) <= liveRecordAge
		if isLive && r.Operation != nil && r.Operation.Node == "" && !leftByLeader(r.Lease, lease) {
			return Leadership{Holder: holderOf(r.Lease), Namespace: r.Lease.Namespace, lease: lease}
		}
	}
	return l
}

// Elected reports whether the holder has the leader Lease, and not just the Lease of an operation.
func (l Leadership) Elected() bool {
	return l.Holder != "" && l.lease != nil && l.Holder == holderOf(l.lease)
}

// Pod returns the name of the holder's pod, "" if the Lease does not tell it.
func (l Leadership) Pod() string { return workload.PodOf(l.Holder) }

// leftByLeader reports whether a record is that of a leader that has died or has released the leader lease, which may
// be nil. Records expire later than the leader lease.
func leftByLeader(record, leader *coordinationv1.Lease) bool {
	return leader != nil && (holderOf(record) == holderOf(leader) || Renewed(record).Before(Renewed(leader)))
}

// Leadership reads the leader lease, and returns what it and the records tell.
func (s Search) Leadership(ctx context.Context, records []operations.Record, now time.Time) Leadership {
	name, leases := election.LeaseName(s.Driver), s.Client.CoordinationV1().Leases
	all, err := All[coordinationv1.Lease](ctx, Named("leases", name), leases(metav1.NamespaceAll).List)
	if apierrors.IsForbidden(err) {
		if lease, err := leases(s.Namespace).Get(ctx, name, metav1.GetOptions{}); err == nil {
			all = append(all, lease)
		}
	}
	return LeadershipOf(s.Driver, leading(all), err, records, now)
}

// current returns those of a driver's leader leases that count: all that were held at the time of the last renewal, else
// the one that was renewed last. An earlier installation may have left others. The order does not depend on who has
// renewed last, and external-provisioner comes first, because no promise of this program holds while that one works.
func current(leases []*coordinationv1.Lease) []*coordinationv1.Lease {
	if len(leases) == 0 {
		return nil
	}
	newest := slices.MaxFunc(leases, func(a, b *coordinationv1.Lease) int { return Renewed(a).Compare(Renewed(b)) })
	held := heldAt(leases, Renewed(newest))
	if len(held) == 0 {
		return []*coordinationv1.Lease{newest}
	}
	key := func(l *coordinationv1.Lease) string {
		return fmt.Sprint(election.IsOwnProgram(holderOf(l)), l.Namespace)
	}
	slices.SortFunc(held, func(a, b *coordinationv1.Lease) int { return cmp.Compare(key(a), key(b)) })
	return held
}

// leading returns the first of the current leases, nil for none.
func leading(leases []*coordinationv1.Lease) *coordinationv1.Lease { return cmp.Or(current(leases)...) }

func heldAt(leases []*coordinationv1.Lease, t time.Time) []*coordinationv1.Lease {
	return slices.DeleteFunc(slices.Clone(leases), func(l *coordinationv1.Lease) bool { return checkHeld(l, t) != nil })
}

// checkHeld returns an error unless the leader lease has a holder who renews it.
func checkHeld(lease *coordinationv1.Lease, now time.Time) error {
	name, since := lease.Namespace+"/"+lease.Name, Renewed(lease).UTC().Format(time.RFC3339)
	overdue := now.Sub(Renewed(lease)) - time.Duration(ptr.Deref(lease.Spec.LeaseDurationSeconds, 0))*time.Second
	switch {
	case holderOf(lease) == "", overdue > clockMargin:
		last := ""
		if pod := workload.PodOf(LastHolder(lease)); pod != "" {
			last = ", when " + pod + " held it"
		}
		return fmt.Errorf("%w: nobody has renewed the leader lease %s since %s%s; check the driver's pods", ErrInactive, name, since, last)
	case overdue > 0:
		return fmt.Errorf("the leader lease %s was last renewed at %s: %w", name, since, errJustExpired)
	}
	return nil
}

// Pod reads the holder's pod. With --leader-election-namespace it may be in another namespace than its Leases.
func (s Search) Pod(ctx context.Context, l Leadership) (*corev1.Pod, error) {
	for _, namespace := range []string{l.Namespace, metav1.NamespaceAll} {
		pods, err := All[corev1.Pod](ctx, Named("pods", l.Pod()), s.Client.CoreV1().Pods(namespace).List)
		if err != nil {
			return nil, fmt.Errorf("look for pod %s: %w", l.Pod(), err)
		}
		if len(pods) == 1 {
			return pods[0], nil
		}
	}
	return nil, fmt.Errorf("%q, which holds the Lease, is not the name of exactly one pod", l.Holder)
}

// LastHolder returns the holderIdentity of a lease, or the one before its release; "" if unknown.
func LastHolder(lease *coordinationv1.Lease) string {
	return cmp.Or(holderOf(lease), lease.Annotations[wellknown.AnnLastHolder])
}

func holderOf(lease *coordinationv1.Lease) string { return ptr.Deref(lease.Spec.HolderIdentity, "") }

// Renewed returns when a Lease was last renewed, zero for never.
func Renewed(lease *coordinationv1.Lease) time.Time {
	return ptr.Deref(lease.Spec.RenewTime, metav1.MicroTime{}).Time
}
