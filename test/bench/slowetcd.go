package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

const (
	etcdDelay = 1200 * time.Millisecond
	// renewEvery is the retry period of kube-controller-manager and kube-scheduler.
	renewEvery = 2 * time.Second

	inKubeSystem = "--leader-election-namespace=" + metav1.NamespaceSystem
)

// smallPlane has a quarter of the default seats, and an etcd that can be delayed.
var smallPlane = cluster.Options{
	EtcdProxy:     true,
	APIServerArgs: []string{"--max-requests-inflight=100", "--max-mutating-requests-inflight=50"},
}

// playSlowEtcd shows the program all claims at once while etcd answers late. The program has a service account of kube-system, so its
// requests for Leases share the seats of another client, which stands for the leader elections of the control plane.
func playSlowEtcd(ctx context.Context, s *stage, size int) error {
	if err := s.useSystemAccount(ctx); err != nil {
		return err
	}
	if err := s.warmUp(ctx, inKubeSystem); err != nil {
		return err
	}
	other, err := s.systemAccount(ctx, "other")
	if err != nil {
		return err
	}
	leases, name := s.cluster.Client().CoordinationV1().Leases(metav1.NamespaceSystem), election.LeaseName(driverName)
	before, err := leases.Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return err
	}

	crowd := crowdOf(size)
	if err := s.submitUnseen(ctx, crowd); err != nil {
		return err
	}
	if err := s.serveBeside(ctx, crowd, other, time.Now()); err != nil {
		return err
	}
	s.cluster.EtcdProxy().SetDelay(0)

	after, err := leases.Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return err
	}
	kept := 0.0
	if s.program[0].process.Running() && after.Spec.AcquireTime.Equal(before.Spec.AcquireTime) {
		kept = 1
	}
	s.note("leader lease kept (1 or 0)", kept)
	return nil
}

// playSlowStart is playSlowEtcd for a program that starts while etcd answers late, as pods do that are restarted then.
func playSlowStart(ctx context.Context, s *stage, size int) error {
	if err := s.useSystemAccount(ctx); err != nil {
		return err
	}
	other, err := s.systemAccount(ctx, "other")
	if err != nil {
		return err
	}
	crowd := crowdOf(size)
	if err := s.submit(ctx, crowd); err != nil {
		return err
	}
	s.cluster.EtcdProxy().SetDelay(etcdDelay)
	defer s.cluster.EtcdProxy().SetDelay(0)
	began := time.Now()
	if err := s.startUnready(inKubeSystem); err != nil {
		return err
	}
	if err := s.serveBeside(ctx, crowd, other, began); err != nil {
		return err
	}
	// Each request takes about etcdDelay, so this counts those that follow each other.
	s.note("first call after, s", s.driver.Calls(createVolume)[0].Begin.Sub(began).Seconds())
	return nil
}

// serveBeside waits for the volumes of the crowd while the other client renews a Lease. Its figures count from began.
func (s *stage) serveBeside(ctx context.Context, crowd *tenant, other *rest.Config, began time.Time) error {
	var slowest time.Duration
	served, renewed := make(chan struct{}), make(chan error, 1)
	go func() {
		var err error
		slowest, err = renewUntil(ctx, other, served)
		renewed <- err
	}()
	crowd.countFrom(began)
	waits, err := s.waitsOf(ctx, crowd)
	if err == nil {
		err = sleep(ctx, 5*renewEvery) // Leases are cleared after the burst
	}
	close(served)
	if err := errors.Join(err, <-renewed); err != nil {
		return err
	}
	s.note("first volume after, s", slices.Min(waits).Seconds())
	s.note("all served after, s", slices.Max(waits).Seconds())
	s.note("slowest renewal of another client, s", slowest.Seconds())
	return nil
}

// submitUnseen creates the claims while the program is suspended, and delays etcd before it resumes. With the delay, the
// administrator would need a seat for each claim, and the API server would take those from all others for 20 s.
func (s *stage) submitUnseen(ctx context.Context, t *tenant) error {
	process := s.program[0].process
	if err := process.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	err := s.submit(ctx, t)
	s.cluster.EtcdProxy().SetDelay(etcdDelay)
	return errors.Join(err, process.Signal(syscall.SIGCONT))
}

// useSystemAccount gives the program a service account of kube-system.
func (s *stage) useSystemAccount(ctx context.Context) error {
	account, err := s.systemAccount(ctx, "provisioner")
	if err != nil {
		return err
	}
	kubeconfig, err := clientcmd.LoadFromFile(s.proxy.kubeconfig)
	if err != nil {
		return err
	}
	for _, user := range kubeconfig.AuthInfos {
		user.Token = account.BearerToken
	}
	return clientcmd.WriteToFile(*kubeconfig, s.proxy.kubeconfig)
}

// systemAccount creates a service account of kube-system with all rights. Unlike the administrator, it is subject to API
// Priority and Fairness.
func (s *stage) systemAccount(ctx context.Context, name string) (*rest.Config, error) {
	client, meta := s.cluster.Client(), metav1.ObjectMeta{Name: name}
	accounts := client.CoreV1().ServiceAccounts(metav1.NamespaceSystem)
	if _, err := accounts.Create(ctx, &corev1.ServiceAccount{ObjectMeta: meta}, metav1.CreateOptions{}); err != nil {
		return nil, err
	}
	if _, err := client.RbacV1().ClusterRoleBindings().Create(ctx, &rbacv1.ClusterRoleBinding{
		ObjectMeta: meta,
		RoleRef:    rbacv1.RoleRef{Kind: "ClusterRole", Name: "cluster-admin"},
		Subjects:   []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: metav1.NamespaceSystem, Name: name}},
	}, metav1.CreateOptions{}); err != nil {
		return nil, err
	}
	file, err := s.cluster.ServiceAccountKubeconfig(ctx, metav1.NamespaceSystem, name)
	if err != nil {
		return nil, err
	}
	return clientcmd.BuildConfigFromFlags("", file)
}

// renewUntil renews a Lease until done is closed, and returns the time of the slowest renewal.
func renewUntil(ctx context.Context, account *rest.Config, done <-chan struct{}) (slowest time.Duration, _ error) {
	client, err := kubernetes.NewForConfig(account)
	if err != nil {
		return 0, err
	}
	leases := client.CoordinationV1().Leases(metav1.NamespaceSystem)
	lease, err := leases.Create(ctx, &coordinationv1.Lease{Name: "other"}, metav1.CreateOptions{})
	for tick := time.Tick(renewEvery); err == nil; {
		sent := metav1.NowMicro()
		lease.Spec.RenewTime = &sent
		lease, err = leases.Update(ctx, lease, metav1.UpdateOptions{})
		slowest = max(slowest, time.Since(sent.Time))
		select {
		case <-done:
			return slowest, err
		case <-tick:
		}
	}
	return 0, fmt.Errorf("write the Lease of the other client: %w", err)
}
