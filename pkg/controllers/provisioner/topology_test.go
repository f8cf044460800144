package provisioner

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// nodeGone is a Topologies for which the selected node does not exist.
type nodeGone struct {
	kit.UnknownNodes
	asked []topology.Request
}

func (n *nodeGone) Require(_ context.Context, r topology.Request) (*csi.TopologyRequirement, error) {
	n.asked = append(n.asked, r)
	if r.Hint != nil {
		segment := []*csi.Topology{{Segments: r.Hint}}
		return &csi.TopologyRequirement{Requisite: segment, Preferred: segment}, nil
	}
	return nil, topology.ErrNodeGone
}

// If the selected node does not exist, it is removed from the claim, and the driver is not called.
func TestMissingNodeIsUnset(t *testing.T) {
	inWorld(t, func(cfg *setup) { cfg.Settings.Capabilities.Topology, cfg.Topologies = true, &nodeGone{} }, func(t *testing.T, w *world) {
		w.put(fixture.Class("late").UID("class-2").Provisioner(driverName).WaitForFirstConsumer().Obj())
		w.put(fixture.Claim("c").UID("uid-of-c").Class("late").For(driverName).SelectedNode("n").Annotation("a", "b").Obj())
		w.pass(time.Hour)
		w.calls([]int(nil)...)
		claim := w.live("c")
		if _, selected := claim.Annotations[wellknown.AnnSelectedNode]; selected || claim.Annotations["a"] != "b" {
			t.Errorf("annotations %v", claim.Annotations)
		}
		if got := w.api.wrote("update persistentvolumeclaims"); got != 1 {
			t.Errorf("%d writes of the claim, want 1", got)
		}
	})
}

// A topology requirement that was too long for the Lease is computed again, with the recorded term first.
func TestReducedTopologyIsComputedAgain(t *testing.T) {
	places := &nodeGone{}
	inWorld(t, func(cfg *setup) { cfg.Settings.Capabilities.Topology, cfg.Topologies = true, places }, func(t *testing.T, w *world) {
		plan := &provisioning.Plan{
			Claim: fixture.Claim("c").UID("uid-of-c").Obj(), Class: fixture.Class("fast").UID("class-1").Provisioner(driverName).Obj(), SelectedNode: "n",
			Request: &csi.CreateVolumeRequest{Name: "pvc-uid-of-c", AccessibilityRequirements: &csi.TopologyRequirement{
				Preferred: []*csi.Topology{{Segments: map[string]string{"zone": "z"}}},
			}},
		}
		op := operations.Of(plan)
		op.TopologyReduced = true
		operationListener{w.c}.Recovered(op)
		w.pass(time.Minute)
		w.calls(0)
		if len(places.asked) != 1 || places.asked[0].SelectedNode != "n" || places.asked[0].Hint["zone"] != "z" {
			t.Fatalf("asked %v", places.asked)
		}
		if got := w.driver.createCalls()[0].req.GetAccessibilityRequirements(); len(got.GetRequisite()) != 1 || w.pv("pvc-uid-of-c") == nil {
			t.Errorf("requirement %v, PersistentVolume %v", got, w.pv("pvc-uid-of-c"))
		}
	})
}

// withoutNodes is a Topologies for a cluster without nodes.
type withoutNodes struct {
	kit.UnknownNodes
}

func (withoutNodes) Require(_ context.Context, r topology.Request) (*csi.TopologyRequirement, error) {
	return topology.Require(r, topology.NodeFacts{})
}

func TestReducedTopologyKeepsAllowedTopologies(t *testing.T) {
	inWorld(t, func(cfg *setup) { cfg.Settings.Capabilities.Topology, cfg.Topologies = true, withoutNodes{} }, func(t *testing.T, w *world) {
		hosts := make([]string, 500)
		for i := range hosts {
			hosts[i] = strconv.Itoa(i)
		}
		w.put(fixture.Class("fast").UID("class-1").Provisioner(driverName).Allow("example.com/host", hosts...).Obj())
		w.driver.answers(madeInBad)
		w.claim("c")
		w.pass(100 * time.Millisecond)
		w.die()
		w.start()
		w.pass(time.Second)
		calls := w.driver.createCalls()
		if len(calls) != 2 {
			t.Fatalf("%d calls, want 2", len(calls))
		}
		if first, again := calls[0].req.GetAccessibilityRequirements(), calls[1].req.GetAccessibilityRequirements(); first == nil || !proto.Equal(first, again) {
			t.Errorf("the requirement had %d bytes, and another one of %d bytes was sent after the restart", proto.Size(first), proto.Size(again))
		}
	})
}

// If the driver has no capacity on the selected node, the node is removed from the claim, and the claim is not retried. While an earlier
// call is unanswered, its record stays.
func TestNoCapacityOnNode(t *testing.T) {
	t.Parallel()
	full := answer{code: codes.ResourceExhausted}
	for name, tc := range map[string]struct {
		script   []answer
		want     []int
		recorded bool
	}{
		"at the first call":                  {[]answer{full}, []int{0}, false},
		"after an answer that was not final": {[]answer{away, full}, []int{0, 1}, true},
		"after none":                         {[]answer{noAnswer, full}, []int{0, 1}, true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(cfg *setup) { cfg.Settings.Capabilities.Topology = true }, func(t *testing.T, w *world) {
				w.driver.answers(tc.script...)
				w.put(fixture.Class("late").UID("class-2").Provisioner(driverName).WaitForFirstConsumer().Obj())
				w.put(fixture.Claim("c").UID("uid-of-c").Class("late").For(driverName).SelectedNode("n").Obj())
				w.pass(5 * time.Second)
				if _, selected := w.live("c").Annotations[wellknown.AnnSelectedNode]; selected {
					t.Error("the node is still selected")
				}
				w.pass(10 * time.Minute)
				w.calls(tc.want...)
				if _, selected := w.live("c").Annotations[wellknown.AnnSelectedNode]; selected || w.pv("pvc-uid-of-c") != nil || w.recorded("c") != tc.recorded {
					t.Errorf("at the end: node selected %v, PersistentVolume %v, recorded %v", selected, w.pv("pvc-uid-of-c"), w.recorded("c"))
				}
			})
		})
	}
}

// Only the node without capacity is removed from the claim. If another node has been selected meanwhile, it stays, and the driver is called
// for it.
func TestNewlySelectedNodeIsKept(t *testing.T) {
	t.Parallel()
	late := func() *fixture.ClaimBuilder { return fixture.Claim("c").UID("uid-of-c").Class("late").For(driverName) }
	full := answer{after: 5 * time.Second, code: codes.ResourceExhausted}
	for name, tc := range map[string]struct {
		claim  *corev1.PersistentVolumeClaim
		script []answer
		cached bool // the caches show the other node before the answer comes
		killed bool // after the first call began
	}{
		"the cache shows the other node":                             {late().SelectedNode("n1").Obj(), []answer{full}, true, false},
		"the cache shows the failed node":                            {late().SelectedNode("n1").Obj(), []answer{full}, false, false},
		"an earlier process began the operation for the failed node": {late().SelectedNode("n1").Obj(), []answer{full, full}, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(cfg *setup) { cfg.Settings.Capabilities.Topology, cfg.Timeout = true, time.Second }, func(t *testing.T, w *world) {
				w.put(fixture.Class("late").UID("class-2").Provisioner(driverName).WaitForFirstConsumer().Obj())
				w.driver.answers(tc.script...)
				w.put(tc.claim)
				w.pass(time.Second)
				if tc.killed {
					w.die()
					w.start()
				}
				w.api.lag(!tc.cached)
				w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Annotations[wellknown.AnnSelectedNode] = "n2" })
				w.pass(5 * time.Second)
				w.api.lag(false)
				w.pass(time.Minute)
				if got := w.live("c").Annotations[wellknown.AnnSelectedNode]; got != "n2" {
					t.Errorf("selected node %q, want n2", got)
				}
				if w.pv("pvc-uid-of-c") == nil {
					t.Errorf("no volume for the other node; calls at %v", w.driver.at())
				}
			})
		})
	}
}
