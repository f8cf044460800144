package locate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/election"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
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

// Scope is how much of the cluster a search has seen.
type Scope int

// The scopes, from the widest to the narrowest.
const (
	Cluster Scope = iota
	Namespace
	Instance
)

// Unseen returns what is outside of the scope and why, nil for nothing.
func (s Scope) Unseen() error {
	switch s {
	case Namespace:
		return errors.New("no permission to list Leases in other namespaces (see explain-rights.yaml)")
	case Instance:
		return errors.New("no permission to list the Leases of other nodes and namespaces (see explain-rights.yaml)")
	case Cluster:
	}
	return nil
}

// Operations are the recorded operations within a scope.
type Operations struct {
	Records []operations.Record
	Scope   Scope
}

// Operations returns the operations in the widest scope that may be read.
func (s Search) Operations(ctx context.Context) (Operations, error) {
	leases, scope := s.Client.CoordinationV1().Leases, Cluster
	records, err := operations.ListByLabel(ctx, leases(metav1.NamespaceAll), s.Driver)
	if apierrors.IsForbidden(err) && s.Namespace != "" {
		scope = Namespace
		records, err = operations.ListByLabel(ctx, leases(s.Namespace), s.Driver)
		if apierrors.IsForbidden(err) && s.Driver != "" {
			scope = Instance
			records, err = operations.List(ctx, operations.Config{
				Leases: leases(s.Namespace), LeaseName: election.LeaseName(s.Driver), Driver: s.Driver, Node: s.Node,
			})
		}
	}
	if err != nil {
		return Operations{}, fmt.Errorf("read the operations: %w", err)
	}
	return Operations{Records: records, Scope: scope}, nil
}

var (
	// ErrInactive means that the leader lease shows that no sidecar works.
	ErrInactive = errors.New("no sidecar is active")

	errNoLeases    = errors.New("no Lease shows a sidecar")
	errJustExpired = errors.New("the sidecar has just stopped, or the clocks differ")
)

func errNoLease(driver string) error {
	return fmt.Errorf("%w of driver %s: none runs, or it has no leader election", errNoLeases, driver)
}

// clockMargin is the tolerated difference between our clock and that of the sidecar.
const clockMargin = 30 * time.Second

// Sidecar is the holder of a Lease.
type Sidecar struct{ LeaseNamespace, PodName string }

// Sidecar returns the active sidecar in central mode: the leader, else the holder of one of the records. An error other
// than ErrInactive says why it is unknown whether one runs.
func (s Search) Sidecar(ctx context.Context, records []operations.Record, now time.Time) (Sidecar, error) {
	lease, err := s.leaderLease(ctx)
	return activeSidecar(lease, err, records, now)
}

// activeSidecar is Search.Sidecar for the leader lease, which is nil because of err.
func activeSidecar(lease *coordinationv1.Lease, err error, records []operations.Record, now time.Time) (Sidecar, error) {
	if err == nil {
		if err = checkHeld(lease, now); err == nil {
			return sidecarOf(lease), nil
		}
	}
	for _, r := range records {
		if r.Held(now) && r.Operation != nil && r.Operation.Node == "" && !leftByLeader(r.Lease, lease) {
			return sidecarOf(r.Lease), nil
		}
	}
	return Sidecar{}, err
}

// leftByLeader reports whether a record is that of a leader that has died or has released the leader lease, which may
// be nil. Records expire later than the leader lease.
func leftByLeader(record, leader *coordinationv1.Lease) bool {
	return leader != nil && (holderOf(record) == holderOf(leader) || renewed(record).Before(renewed(leader)))
}

// leaderLease reads the leader lease.
func (s Search) leaderLease(ctx context.Context) (*coordinationv1.Lease, error) {
	name, leases := election.LeaseName(s.Driver), s.Client.CoordinationV1().Leases
	list, err := leases(metav1.NamespaceAll).List(ctx, named(name))
	if apierrors.IsForbidden(err) {
		if lease, err := leases(s.Namespace).Get(ctx, name, metav1.GetOptions{}); err == nil {
			return lease, nil
		}
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("look for the leader lease %s: %w", name, err)
	case len(list.Items) == 0:
		return nil, errNoLease(s.Driver)
	}
	var all []*coordinationv1.Lease
	for i := range list.Items {
		all = append(all, &list.Items[i])
	}
	return newest(all), nil
}

// newest returns the leader lease that was renewed last, nil for none: an earlier installation may have left another.
func newest(leases []*coordinationv1.Lease) *coordinationv1.Lease {
	if len(leases) == 0 {
		return nil
	}
	return slices.MaxFunc(leases, func(a, b *coordinationv1.Lease) int { return renewed(a).Compare(renewed(b)) })
}

// Leader returns the holderIdentity of a leader lease, "" if it is nil, released or expired.
func Leader(lease *coordinationv1.Lease, now time.Time) string {
	if lease == nil || checkHeld(lease, now) != nil {
		return ""
	}
	return holderOf(lease)
}

// checkHeld returns an error unless the leader lease has a holder who renews it.
func checkHeld(lease *coordinationv1.Lease, now time.Time) error {
	name, since := lease.Namespace+"/"+lease.Name, renewed(lease).UTC().Format(time.RFC3339)
	overdue := now.Sub(renewed(lease)) - time.Duration(ptr.Deref(lease.Spec.LeaseDurationSeconds, 0))*time.Second
	switch {
	case holderOf(lease) == "", overdue > clockMargin:
		last := ""
		if pod, _, _ := strings.Cut(LastHolder(lease), "_"); pod != "" {
			last = ", when " + pod + " held it"
		}
		return fmt.Errorf("%w: nobody has renewed the leader lease %s since %s%s; check the driver's pods", ErrInactive, name, since, last)
	case overdue > 0:
		return fmt.Errorf("the leader lease %s was last renewed at %s: %w", name, since, errJustExpired)
	}
	return nil
}

// Pod returns the pod of the sidecar. With --leader-election-namespace it may be in another namespace than its Leases.
func (s Search) Pod(ctx context.Context, sidecar Sidecar) (*corev1.Pod, error) {
	for _, namespace := range []string{sidecar.LeaseNamespace, metav1.NamespaceAll} {
		list, err := s.Client.CoreV1().Pods(namespace).List(ctx, named(sidecar.PodName))
		if err != nil {
			return nil, fmt.Errorf("look for pod %s: %w", sidecar.PodName, err)
		}
		if len(list.Items) == 1 {
			return &list.Items[0], nil
		}
	}
	return nil, fmt.Errorf("%q, which holds the Lease, is not the name of exactly one pod", sidecar.PodName)
}

func sidecarOf(lease *coordinationv1.Lease) Sidecar {
	pod, _, _ := strings.Cut(holderOf(lease), "_")
	return Sidecar{LeaseNamespace: lease.Namespace, PodName: pod}
}

func holderOf(lease *coordinationv1.Lease) string { return ptr.Deref(lease.Spec.HolderIdentity, "") }

func renewed(lease *coordinationv1.Lease) time.Time {
	return ptr.Deref(lease.Spec.RenewTime, metav1.MicroTime{}).Time
}

func named(name string) metav1.ListOptions { return metav1.SingleObject(metav1.ObjectMeta{Name: name}) }
