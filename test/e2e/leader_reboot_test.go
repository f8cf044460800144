package e2e

import (
	"context"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/app"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	leaderelection "github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// leaveLeaderLease creates the Lease of a dead leader in the pod "controller-0", whose UID is the
// name of the namespace. Its last renewal is older than any kernel.
func (s *environment) leaveLeaderLease(seconds int32) {
	s.t.Helper()
	// With the name of another driver, the holder has another process lock, as after a reboot.
	holder, _ := leaderelection.NewHolder("before the reboot", "controller-0", s.Namespace)
	cluster.Create(s.t, s.Client.CoordinationV1().Leases(s.Namespace).Create, &coordinationv1.Lease{
		Name: leaseName(s.World),
		Spec: coordinationv1.LeaseSpec{
			HolderIdentity:       new(holder.Identity()),
			LeaseDurationSeconds: &seconds,
			RenewTime:            &metav1.MicroTime{Time: time.Unix(1, 0)},
		},
	})
}

// The sidecar is embedded, because the binary reads its pod's UID only from a mounted token.
func TestPodLeadsAgainAfterAReboot(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("only Linux tells the sidecar when its kernel has started: run `make test PKG=e2e` there")
	}
	s := withDriver(t, memdriver.Config{})
	s.leaveLeaderLease(3600)

	// The sidecar reads its pod from this file, but logs in with the kubeconfig.
	account := t.TempDir()
	claims := fmt.Appendf(nil, `{"kubernetes.io": {"pod": {"name": "controller-0", "uid": %q}}}`, s.Namespace)
	token := "header." + base64.RawURLEncoding.EncodeToString(claims) + ".signature"
	if err := os.WriteFile(filepath.Join(account, "token"), []byte(token), 0o600); err != nil {
		t.Fatal(err)
	}
	o := app.NewOptions(app.ReadEnvironment(func(string) string { return "" }, account))
	o.Connection.CSIAddress, o.Connection.Kubeconfig = s.Driver.Socket(), s.Kubeconfig
	o.Election.Enabled, o.Election.Namespace = true, s.Namespace
	o.Election.LeaseDuration, o.Election.RenewDeadline = time.Hour, 30*time.Minute

	ctx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() {
		if err := app.Run(ctx, o); err != nil {
			t.Error(err)
		}
	})
	s.mustProvision("data")
	if volumes := s.Driver.Volumes(); len(volumes) != 1 {
		t.Errorf("the driver has the volumes %v, want one", volumes)
	}
}

// If the last release took the holder for external-provisioner, it would retain unfinished volumes.
func TestDowngradeRecognizesTheHolder(t *testing.T) {
	t.Parallel()
	earlier := earlierRelease(t, lastRelease)
	s := withDriver(t, memdriver.Config{})
	s.leaveLeaderLease(1)
	s.startEarlierRelease(earlier, "--leader-election")
	s.mustProvision("data")

	leases := s.Client.CoordinationV1().Leases(s.Namespace)
	lease := must[*coordinationv1.Lease](t)(leases.Get(t.Context(), leaseName(s.World), metav1.GetOptions{}))
	if until, found := lease.Annotations[wellknown.AnnForeignUntil]; found {
		t.Errorf("the last release believes that another program has led until %s", until)
	}
}
