package integration

import (
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/capacity"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// An object for the node without topology keys would offer its room on the full node too.
func TestKeylessNodeDoesNotHideAFullZone(t *testing.T) {
	t.Parallel()
	s := newLateBindingEnvironment(t)
	s.createPoolNode(s.nodeName("full"), s.zone("full"))
	s.createPoolNode(s.nodeName("free"), s.zone("free"))
	s.createNode(s.nodeName("keyless"), nil, s.ns)
	s.enableStorageCapacity()
	p := s.startPublisher()
	p.editResponse(s, "full", func(response *csi.GetCapacityResponse) { response.AvailableCapacity = 0 })
	s.waitPublished(p, "zone=free 10Gi", "zone=full 0")

	s.startCentral()
	s.createClaim(s.claim("c"))
	s.createPod("c", s.poolLabels())
	if got := s.waitScheduled("c"); got != s.nodeName("free") {
		t.Errorf("the pod is on %s, want the node with room", got)
	}
}

func TestKeylessNodeGetsAPodIfTopologyIsOptional(t *testing.T) {
	t.Parallel()
	s := newLateBindingEnvironment(t)
	s.createNode(s.nodeName("a"), s.zone("a"), s.ns)
	s.createNode(s.nodeName("keyless"), nil, s.ns)
	nodes := s.clients.Core.CoreV1().Nodes()
	joinPool := func(node *corev1.Node) { node.Labels = s.poolLabels() }
	if err := controlplane.Modify(t.Context(), s.nodeName("keyless"), nodes.Get, nodes.Update, joinPool); err != nil {
		t.Fatal(err)
	}
	s.enableStorageCapacity()
	s.startPublisher(func(cfg *capacity.Config) { cfg.TopologyOptional = true })
	driver := s.startCentral(func(cfg *kit.Setup) { cfg.Settings.TopologyOptional = true })
	// The driver has advertised topology, but its volumes are accessible from everywhere.
	driver.Change(func(cfg *memdriver.Config) { cfg.Topology = nil })

	s.createClaim(s.claim("c"))
	s.createPod("c", s.poolLabels())
	if got := s.waitScheduled("c"); got != s.nodeName("keyless") {
		t.Errorf("the pod is on %s, want the node without keys", got)
	}
}
