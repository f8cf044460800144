package integration

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/klog/v2"
	"k8s.io/klog/v2/ktesting"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// Durations of leader election. All but shortRetryPeriod exceed waitTimeout: a replica that acts within that time with
// longRetryPeriod was triggered by a watch event.
const (
	leaseDuration    = 20 * waitTimeout
	renewDeadline    = 10 * waitTimeout
	longRetryPeriod  = 5 * waitTimeout
	shortRetryPeriod = time.Second
)

// replica is a participant in leader election.
type replica struct {
	*election.Leader
	isLeading atomic.Bool
	log       func() string
	stop      context.CancelFunc
	done      chan error
}

// startReplica starts a replica.
func startReplica(t *testing.T, client kubernetes.Interface, ns, identity string, retryPeriod time.Duration, writer *events.Writer) *replica {
	t.Helper()
	cfg := election.Config{
		Leases: client.CoordinationV1(), Lock: "mock.csi.test", Namespace: ns, Identity: identity,
		LeaseDuration: leaseDuration, RenewDeadline: renewDeadline, RetryPeriod: retryPeriod, DrainTimeout: 10 * time.Second,
		Labels: map[string]string{"example.com/team": "storage"},
	}
	if writer != nil {
		cfg.Events = writer.QuietRecorder(election.EventComponent(cfg.Lock, identity))
	}
	leader, err := election.NewLeader(cfg)
	if err != nil {
		t.Fatal(err)
	}
	logger := ktesting.NewLogger(t, ktesting.NewConfig(ktesting.BufferLogs(true)))
	underlier, ok := logger.GetSink().(ktesting.Underlier)
	if !ok {
		t.Fatal("the test's logger has no buffer")
	}
	ctx, cancel := context.WithCancel(klog.NewContext(t.Context(), logger))
	r := &replica{Leader: leader, stop: cancel, done: make(chan error, 1), log: underlier.GetBuffer().String}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		r.done <- leader.Run(ctx, func(stop, _ context.Context) error {
			r.isLeading.Store(true)
			<-stop.Done()
			r.isLeading.Store(false)
			return nil
		})
	}()
	t.Cleanup(func() { cancel(); <-ended })
	return r
}

// stopCleanly stops the replica and fails the test if it returns an error.
func (r *replica) stopCleanly(t *testing.T) {
	t.Helper()
	r.stop()
	select {
	case err := <-r.done:
		if err != nil {
			t.Errorf("Run = %v, want nil after a stop", err)
		}
	case <-time.After(waitTimeout):
		t.Fatal("the replica does not end")
	}
}

func readLease(t *testing.T, client kubernetes.Interface, ns string) *coordinationv1.Lease {
	t.Helper()
	lease, err := client.CoordinationV1().Leases(ns).Get(t.Context(), "mock-csi-test", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return lease
}

func writeLease(t *testing.T, client kubernetes.Interface, ns, holder string, seconds int32) {
	t.Helper()
	now := metav1.NowMicro()
	lease := &coordinationv1.Lease{
		Name: "mock-csi-test",
		Spec: coordinationv1.LeaseSpec{HolderIdentity: &holder, LeaseDurationSeconds: &seconds, AcquireTime: &now, RenewTime: &now},
	}
	controlplane.Create(t, client.CoordinationV1().Leases(ns).Create, lease)
}

func TestLeaseIsHandedOver(t *testing.T) {
	t.Parallel()
	c := newClients(t)
	ns := newNamespace(t, c.Core)
	writer := events.NewWriter(t.Context(), c.Events)
	writing, endWriting := context.WithCancel(t.Context())
	written := make(chan error, 1)
	go func() { written <- writer.Run(writing) }()

	a := startReplica(t, c.Lease, ns, "a", longRetryPeriod, writer)
	await.Until(t, "a leads", a.isLeading.Load)
	b := startReplica(t, c.Lease, ns, "b", longRetryPeriod, writer)
	await.Until(t, "b stands by", func() bool { return strings.Contains(b.log(), `Standing by`) })
	lease := readLease(t, c.Core, ns)
	if *lease.Spec.HolderIdentity != "a" || *lease.Spec.LeaseDurationSeconds != int32(leaseDuration.Seconds()) || lease.Labels["example.com/team"] != "storage" {
		t.Errorf("lease %v with labels %v, want a for %s with our label", lease.Spec, lease.Labels, leaseDuration)
	}
	if b.isLeading.Load() || b.Leading() {
		t.Fatal("there are two leaders")
	}

	a.stopCleanly(t)
	await.Until(t, "b leads", b.isLeading.Load)
	if got := readLease(t, c.Core, ns); *got.Spec.HolderIdentity != "b" || got.Labels["example.com/team"] != "storage" {
		t.Errorf("lease %v with labels %v, want b with our label", got.Spec, got.Labels)
	}
	b.stopCleanly(t)
	if got := readLease(t, c.Core, ns); *got.Spec.HolderIdentity != "" {
		t.Errorf("the lease is held by %q after all replicas have stopped", *got.Spec.HolderIdentity)
	}

	if err := writer.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	endWriting()
	if err := <-written; err != nil {
		t.Error(err)
	}
	list, err := c.Core.CoreV1().Events(ns).List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]string{} // text → source
	for _, event := range list.Items {
		if event.Reason != "LeaderElection" || event.Type != corev1.EventTypeNormal || event.InvolvedObject.Kind != "Lease" {
			t.Errorf("event %s %s of %s", event.Type, event.Reason, event.InvolvedObject.Kind)
		}
		got[event.Message] = event.Source.Component
	}
	for text, source := range map[string]string{
		"a became leader": "mock.csi.test/a", "a stopped leading": "mock.csi.test/a",
		"b became leader": "mock.csi.test/b", "b stopped leading": "mock.csi.test/b",
	} {
		if got[text] != source {
			t.Errorf("event %q is from %q, want %q", text, got[text], source)
		}
	}
}

// The lease of a dead holder is taken over after the duration in the lease, and not before.
func TestExpiredLeaseIsTakenOver(t *testing.T) {
	t.Parallel()
	c := newClients(t)
	ns := newNamespace(t, c.Core)
	writeLease(t, c.Core, ns, "old-holder", 4)
	begin := time.Now()
	a := startReplica(t, c.Lease, ns, "a", longRetryPeriod, nil)
	await.Until(t, "a leads", a.isLeading.Load)
	if took := time.Since(begin); took < 4*time.Second {
		t.Errorf("a leads after %s, before the lease expired after 4s", took)
	}
	if got := *readLease(t, c.Core, ns).Spec.LeaseTransitions; got != 1 {
		t.Errorf("%d transitions, want 1", got)
	}
	a.stopCleanly(t)
}

// After a restart of the container the lease still has its identity.
func TestLeaseOfTheSamePodIsTakenImmediately(t *testing.T) {
	t.Parallel()
	c := newClients(t)
	ns := newNamespace(t, c.Core)
	writeLease(t, c.Core, ns, "a", 3600)
	a := startReplica(t, c.Lease, ns, "a", longRetryPeriod, nil)
	await.Until(t, "a leads", a.isLeading.Load)
	a.stopCleanly(t)
}

// If the lease gets another holder, Run returns ErrLeaseLost and does not change the lease.
func TestLostLeaseEndsRun(t *testing.T) {
	t.Parallel()
	c := newClients(t)
	ns := newNamespace(t, c.Core)
	a := startReplica(t, c.Lease, ns, "a", shortRetryPeriod, nil)
	await.Until(t, "a leads", a.isLeading.Load)
	leases := c.Core.CoordinationV1().Leases(ns)
	if err := controlplane.Modify(t.Context(), readLease(t, c.Core, ns).Name, leases.Get, leases.Update, func(lease *coordinationv1.Lease) {
		lease.Spec.HolderIdentity, lease.Spec.LeaseDurationSeconds = new("other-holder"), new(int32(3600))
	}); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-a.done:
		if !errors.Is(err, election.ErrLeaseLost) {
			t.Errorf("Run = %v, want ErrLeaseLost", err)
		}
	case <-time.After(waitTimeout):
		t.Fatal("Run does not return")
	}
	if got := *readLease(t, c.Core, ns).Spec.HolderIdentity; got != "other-holder" {
		t.Errorf("the lease is held by %q, want other-holder", got)
	}
}

// createLeaseAccount creates a service account with these verbs on leases and returns a client for it.
func createLeaseAccount(t *testing.T, admin kubernetes.Interface, ns, name string, verbs ...string) kubernetes.Interface {
	t.Helper()
	controlplane.Create(t, admin.CoreV1().ServiceAccounts(ns).Create, &corev1.ServiceAccount{Name: name})
	if len(verbs) > 0 {
		grantRole(t, admin, ns, serviceAccount(ns, name), leaseRule(verbs...))
	}
	config, err := controlplane.Shared(t).ServiceAccountConfig(t.Context(), ns, name)
	if err != nil {
		t.Fatal(err)
	}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

func leaseRule(verbs ...string) rbacv1.PolicyRule {
	return rbacv1.PolicyRule{APIGroups: []string{"coordination.k8s.io"}, Resources: []string{"leases"}, Verbs: verbs}
}

// Leader election works with the verbs that external-provisioner needs. Without watch, changes take up to a retry period.
func TestLeaseWithoutTheRightToWatch(t *testing.T) {
	t.Parallel()
	c := newClients(t)
	ns := newNamespace(t, c.Core)
	client := createLeaseAccount(t, c.Core, ns, "no-watch", "get", "create", "update")
	a := startReplica(t, client, ns, "a", shortRetryPeriod, nil)
	await.Until(t, "a leads", a.isLeading.Load)
	b := startReplica(t, client, ns, "b", shortRetryPeriod, nil)
	await.Until(t, "b stands by", func() bool { return strings.Contains(b.log(), "Standing by") })
	a.stopCleanly(t)
	await.Until(t, "b leads", b.isLeading.Load)
	b.stopCleanly(t)
	if log := b.log(); strings.Contains(log, "may not be used") {
		t.Errorf("a missing right to watch is logged as an error:\n%s", log)
	}
}

// Without rights the replica logs the missing rule and stays healthy. It leads when the rule has been added.
func TestLeaseThatIsForbidden(t *testing.T) {
	t.Parallel()
	c := newClients(t)
	ns := newNamespace(t, c.Core)
	client := createLeaseAccount(t, c.Core, ns, "nothing")
	a := startReplica(t, client, ns, "a", shortRetryPeriod, nil)
	await.Until(t, "the rule is named", func() bool {
		return strings.Contains(a.log(), "Access to the leader Lease is forbidden") && strings.Contains(a.log(), "coordination.k8s.io")
	})
	if err := a.Healthy(); err != nil {
		t.Errorf("the replica is unhealthy: %v", err)
	}
	grantRole(t, c.Core, ns, serviceAccount(ns, "nothing"), leaseRule("get", "list", "watch", "create", "update"))
	await.Until(t, "a leads", a.isLeading.Load)
	a.stopCleanly(t)
}
