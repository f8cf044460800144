package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// The leader loses the API server in a burst, and then its lease. The claims are deleted before its
// successor starts, so only a record can lead that successor to a volume.
//
//nolint:tparallel // Each case has a control plane and a burst of its own, which would starve the others.
func TestAPIServerLostInABurstLeaksNothing(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it waits for the loss of a leader lease")
	const claims, workers = 120, 20

	for name, loseAccess := range map[string]func(*environment, *cluster.Relay){
		"it goes away":             func(_ *environment, api *cluster.Relay) { api.Close() },
		"the bindings are deleted": func(s *environment, _ *cluster.Relay) { s.deleteBindings() },
		"the account is recreated": func(s *environment, _ *cluster.Relay) { s.recreateAccount() },
	} {
		t.Run(name, func(t *testing.T) {
			s := &environment{t: t, World: sidecar.NewWorld(t, cluster.StartForTest(t, cluster.Options{}), memdriver.Config{})}
			api, err := s.Cluster.NewRelay()
			if err = errors.Join(err, api.Open()); err != nil {
				t.Fatal(err)
			}
			defer api.Close()

			args := []string{"--leader-election", "--shutdown-drain-timeout=1s", fmt.Sprint("--worker-threads=", workers)}
			leader := sidecar.Start(t, s.inOnePod(append(slices.Clone(args), "--timeout=5m", "--master="+api.URL())...))
			// Until a PVC and a PV have changed, a new leader reads each claim live, which would prevent the calls too.
			s.Claim(t, fixture.Claim("first").Class(s.defaultClass()))
			s.Bound(t, "first")
			s.DeleteClaim(t, "first")
			s.Empty(t)
			s.Driver.ForgetCalls()

			block, unblock := memdriver.Block("CreateVolume")
			s.Driver.Add(block)
			for i := range claims {
				s.Claim(t, fixture.Claim(fmt.Sprint("c", i)).Class(s.defaultClass()))
			}
			await.Until(t, "each worker has called the driver", func() bool { return len(s.Driver.Calls("CreateVolume")) >= workers })

			loseAccess(s, api)
			unblock()
			leader.Exits(t, 2*await.Patience)
			t.Logf("the driver has %d volumes when the leader exits", len(s.Driver.Volumes()))
			for i := range claims {
				s.DeleteClaim(t, fmt.Sprint("c", i))
			}

			o := s.inOnePod(append(args, "--timeout=1s")...)
			o.Kubeconfig = s.Cluster.Kubeconfig()
			sidecar.Start(t, o)
			s.awaitManyVolumes(0)
			s.Empty(t)
		})
	}
}

// deleteBindings takes all permissions from the sidecar's account, and waits until that has taken effect.
func (s *environment) deleteBindings() {
	s.t.Helper()
	ctx, rbac := s.t.Context(), s.Client.RbacV1()
	err := rbac.RoleBindings(s.Namespace).DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{})
	for _, binding := range must[*rbacv1.ClusterRoleBindingList](s.t)(rbac.ClusterRoleBindings().List(ctx, metav1.ListOptions{})).Items {
		if strings.HasSuffix(binding.Name, s.Namespace) {
			err = errors.Join(err, rbac.ClusterRoleBindings().Delete(ctx, binding.Name, metav1.DeleteOptions{}))
		}
	}
	if err != nil {
		s.t.Fatal(err)
	}
	s.awaitDenial()
}

// recreateAccount invalidates the sidecar's token, and waits until that has taken effect.
func (s *environment) recreateAccount() {
	s.t.Helper()
	accounts := s.Client.CoreV1().ServiceAccounts(s.Namespace)
	deleteErr := accounts.Delete(s.t.Context(), sidecar.AccountName, metav1.DeleteOptions{})
	_, createErr := accounts.Create(s.t.Context(), &corev1.ServiceAccount{Name: sidecar.AccountName}, metav1.CreateOptions{})
	if err := errors.Join(deleteErr, createErr); err != nil {
		s.t.Fatal(err)
	}
	s.awaitDenial()
}

// awaitDenial waits until the sidecar's credentials work for neither Leases nor PVs.
func (s *environment) awaitDenial() {
	s.t.Helper()
	denied := func(err error) bool { return apierrors.IsForbidden(err) || apierrors.IsUnauthorized(err) }
	account := kubernetes.NewForConfigOrDie(must[*rest.Config](s.t)(clientcmd.BuildConfigFromFlags("", s.Kubeconfig)))
	await.Eventually(s.t, "the account is denied", func(ctx context.Context) (bool, error) {
		_, leaseErr := account.CoordinationV1().Leases(s.Namespace).List(ctx, metav1.ListOptions{})
		_, pvErr := account.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
		return denied(leaseErr) && denied(pvErr), nil
	})
}

func TestExplainQuotesTheWaitForTheAPIServer(t *testing.T) {
	t.Parallel()
	s := withDriver(t, memdriver.Config{})
	var probeStatus atomic.Int32
	probeStatus.Store(http.StatusServiceUnavailable)
	o := s.Options()
	o.Kubeconfig = apiproxy.Start(t, s.Kubeconfig, apiproxy.Hooks{Request: func(w http.ResponseWriter, r *http.Request) bool {
		switch {
		case strings.Contains(r.URL.Path, "/leases") && r.Method != http.MethodGet:
			apiproxy.Fail(w, http.StatusForbidden, metav1.StatusReasonForbidden)
		case strings.HasSuffix(r.URL.Query().Get("fieldSelector"), "-probe"):
			w.Header().Set("Retry-After", "30")
			apiproxy.Fail(w, int(probeStatus.Load()), metav1.StatusReasonServiceUnavailable)
		default:
			return false
		}
		return true
	}})
	sidecar.Start(t, o)

	const cause = "CreateVolume waits until the API server serves the sidecar again"
	s.Claim(t, fixture.Claim("data").Class(s.defaultClass()))
	wantOutput(t, s.Event(t, "data", "ProvisioningFailed"), cause)
	_, stdout, stderr := runCommand(t, sidecar.Options{Kubeconfig: s.Cluster.Kubeconfig()}, "explain", "-n", s.Namespace, "data")
	wantOutput(t, strings.Join(strings.Fields(stdout+stderr), " "), cause)
	if volumes := s.Driver.Volumes(); len(volumes) > 0 {
		t.Errorf("the driver has %v", volumes)
	}

	probeStatus.Store(http.StatusTooManyRequests) // A busy API server is alive.
	s.Bound(t, "data")
}
