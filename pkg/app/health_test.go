package app

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-logr/logr/funcr"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	k8stesting "k8s.io/client-go/testing"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
)

// A leader that loses its lease normally exits. This one hangs because nothing reads its log, so only the liveness probe
// can end it. The check allows 20 seconds, which pass in real time because the HTTP server is real.
func TestLeaderThatHangsIsUnhealthy(t *testing.T) {
	t.Parallel()
	var broken atomic.Bool
	server := fake.NewClientset(heldBy(""))
	server.PrependReactor("update", "leases", func(k8stesting.Action) (bool, runtime.Object, error) {
		return broken.Swap(true), nil, errors.New("only the first write succeeds")
	})
	o := electing(memdriver.Serve(t, memdriver.Config{}).Socket())
	o.HTTP.Address = "127.0.0.1:0"
	o.Election.LeaseDuration, o.Election.RenewDeadline, o.Election.RetryPeriod = time.Second, 900*time.Millisecond, 800*time.Millisecond
	s, b := testComponents(t, o, server)
	group, ctx := process.NewGroup(t.Context())
	s.group = group
	t.Cleanup(func() { _ = group.Wait() }) // It ends with the test's context.
	if err := s.startHTTP(ctx); err != nil {
		t.Fatal(err)
	}
	leader, err := b.newLeader()
	if err != nil {
		t.Fatal(err)
	}
	health := func() string { return get(t, s.http.Addr(), "/healthz/leader-election") }
	if got := health(); got != "200 ok" {
		t.Errorf("a standby answers %q", got)
	}

	unread := funcr.New(func(_, _ string) {
		if leader.Leading() {
			<-t.Context().Done()
		}
	}, funcr.Options{})
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		_ = leader.Run(klog.NewContext(ctx, unread), func(stop, _ context.Context) error { <-stop.Done(); return nil })
	})
	await.Until(t, "the leader finds itself unhealthy", func() bool { return leader.Healthy() != nil })
	if got := health(); !strings.HasPrefix(got, "500 failed to renew the leader lease") {
		t.Errorf("a leader that hangs answers %q", got)
	}
}
