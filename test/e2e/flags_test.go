package e2e

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// The controllers' own tests set these options directly, so they don't show that the flags arrive.

func TestCapacityFlagsReachTheController(t *testing.T) {
	t.Parallel()
	s := withDriver(t, memdriver.Config{})
	s.createOwnZone("excluded")
	_, allowed := s.createOwnZone("allowed")
	s.Class(t, fixture.Class("immediate").Allow(zoneKey, allowed[zoneKey]))
	o := s.Options("--enable-capacity", "--capacity-for-immediate-binding", "--capacity-respect-allowed-topologies",
		"--capacity-poll-interval=200ms", "--capacity-ownerref-level=1")
	o.Env = deploymentPodEnvironment(t, s.World)
	sidecar.Start(t, o)

	// At the default interval of a minute, this would take far longer than a test waits.
	await.Until(t, "the capacity is polled", func() bool { return len(s.Driver.Calls("GetCapacity")) >= 10 })
	for _, call := range s.Driver.Calls("GetCapacity") {
		asked := call.Request.(*csi.GetCapacityRequest).GetAccessibleTopology().GetSegments()
		if !maps.Equal(asked, allowed) {
			t.Fatalf("GetCapacity was called for %v, which the class doesn't allow", asked)
		}
	}
	owners := s.waitForCapacityObjects(1)[0].OwnerReferences
	expect(t, len(owners) == 1 && owners[0].Kind == "ReplicaSet", "the pod's ReplicaSet as the owner", owners)
}

func TestLeaseAndHTTPFlagsTakeEffect(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	leader := startLeader(t, w, "first", "--leader-election-labels=team:storage", "--metrics-path=/figures", "--enable-pprof")
	lease := must[*coordinationv1.Lease](t)(w.Client.CoordinationV1().Leases(w.Namespace).Get(t.Context(), leaseName(w), metav1.GetOptions{}))
	expect(t, lease.Labels["team"] == "storage", "the label on the leader lease", lease.Labels)
	wantStatus(t, leader, "/figures", http.StatusOK)
	wantStatus(t, leader, "/debug/pprof/cmdline", http.StatusOK)
}

// A node that has listed its peers knows that it comes first. Otherwise it would wait for a random part of the base delay.
func TestOnlyNodeTakesAClaimWithoutDelay(t *testing.T) {
	t.Parallel()
	s := withDriver(t, memdriver.Config{})
	node, _ := s.createOwnZone("a")
	o := s.Options("--node-deployment", "--node-deployment-base-delay=1000h", "--node-deployment-max-delay=1000h")
	o.Env = []string{"NODE_NAME=" + node}
	sidecar.Start(t, o)
	hasVolume := func(context.Context) (bool, error) { return len(s.Driver.Volumes()) > 0, nil }
	// On a starved machine the list may come too late for the first claim.
	const claims = 6
	for i := range claims {
		s.Claim(t, fixture.Claim(fmt.Sprint("data-", i)).Class(s.defaultClass()))
		if await.Poll(t.Context(), await.Patience/claims, hasVolume) == nil {
			return
		}
	}
	t.Errorf("the node has taken none of %d claims", claims)
}
