package e2e

import (
	"context"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// startOnNode starts the instance of a node, with --node-deployment-cleanup.
func startOnNode(t *testing.T, w *sidecar.World, node string) *sidecar.Sidecar {
	t.Helper()
	o := w.Options("--node-deployment", "--node-deployment-cleanup", "--node-deployment-base-delay=100ms", "--node-deployment-max-delay=200ms")
	o.Env = append(o.Env, "NODE_NAME="+node, "POD_NAME=pod-"+node)
	return sidecar.Start(t, o)
}

// waitForCleanupLeader waits until the instance of the node holds the lease of the node cleanup.
func waitForCleanupLeader(t *testing.T, w *sidecar.World, node string) {
	t.Helper()
	await.Eventually(t, "the instance of "+node+" runs the node cleanup", func(ctx context.Context) (bool, error) {
		lease, err := w.Client.CoordinationV1().Leases(w.Namespace).Get(ctx, leaseName(w)+"-cleanup", metav1.GetOptions{})
		if err != nil {
			return false, sidecar.IgnoreNotFound(err)
		}
		return podOf(lease) == "pod-"+node, nil
	})
}

// One instance runs the node cleanup. When it stops, another takes over. When an instance loses the lease, it stops the cleanup and
// continues to provision for its node.
func TestOneInstanceRunsTheNodeCleanup(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "the timers of the election for the node cleanup")
	w := sidecar.NewWorld(t, cluster.Shared(t), memdriver.Config{Topology: map[string]string{"example.com/host": "h"}})
	class := w.Class(t, fixture.Class("c"))
	first := startOnNode(t, w, "a")
	waitForCleanupLeader(t, w, "a")
	second := startOnNode(t, w, "b")
	second.MustBeReady(t)
	second.Says(t, "Standing by", time.Minute)
	first.Terminate()
	if code := first.Exits(t, 30*time.Second); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
	waitForCleanupLeader(t, w, "b")

	// The instance notices the new holder at the next renewal.
	takeLease(t, w, leaseName(w)+"-cleanup")
	second.Says(t, "The node cleanup has stopped", time.Minute)
	w.Claim(t, fixture.Claim("served").Class(class))
	w.Bound(t, "served")
	if err := second.Ready(t.Context()); err != nil {
		t.Errorf("after the loss of the lease: %v", err)
	}
}
