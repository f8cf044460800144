package integration

import (
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/nodecleanup"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// runNodeCleanup runs the node cleanup with short intervals and grace periods.
func (s *environment) runNodeCleanup(edit ...func(*nodecleanup.Config)) {
	s.Helper()
	cfg := nodecleanup.Config{
		Cache: startInformers(s.T, s.clients, s.ns), Client: s.clients.Core, Clock: s.clients.Clock, Recorder: s.events.Recorder(wellknown.EventComponent),
		Driver: s.ns, Interval: 50 * time.Millisecond, ClaimGrace: 100 * time.Millisecond, VolumeGrace: 200 * time.Millisecond,
	}
	for _, change := range edit {
		change(&cfg)
	}
	controller, err := nodecleanup.New(cfg)
	if err != nil {
		s.Fatal(err)
	}
	runController(s.T, controller.Run)
}

// waitForCleanupRound creates a claim for a missing node and waits until the cleanup has changed it. By then the cleanup has also
// checked all earlier objects.
func (s *environment) waitForCleanupRound(claim string) {
	s.Helper()
	missing := s.nodeName("missing")
	s.createClaim(s.claim(claim).For(s.ns).SelectedNode(missing))
	// In node deployment another node may take the claim immediately.
	await.Until(s.T, "claim "+claim+" taken from its node", func() bool { return s.selectedNode(claim) != missing })
}

// selectedNode returns the selected node of a claim.
func (s *environment) selectedNode(claim string) string {
	s.Helper()
	live := s.getClaim(claim)
	if live == nil {
		s.Fatalf("claim %s does not exist", claim)
	}
	return live.Annotations[wellknown.AnnSelectedNode]
}

// A claim whose selected node does not exist or lacks the driver is rescheduled. Other claims are not changed.
func TestClaimIsRescheduledFromAnUnusableNode(t *testing.T) {
	t.Parallel()
	s := newEnvironment(t, lateBinding)
	up, bare, other, lost := s.nodeName("up"), s.nodeName("bare"), s.nodeName("other"), s.nodeName("lost")
	s.createNode(up, s.hostTopology(up), s.ns, "another.driver")
	s.createNode(bare, nil)
	s.createNode(other, s.hostTopology(other), "another.driver")
	onLost := s.createClaim(s.claim("on-lost").For(s.ns).SelectedNode(lost))
	onBare := s.createClaim(s.claim("on-bare").For(s.ns).SelectedNode(bare).Annotation("example.com/a", "b").Label("l", "m"))
	onOther := s.createClaim(s.claim("on-other").For(s.ns).SelectedNode(other))
	s.createClaim(s.claim("on-up").For(s.ns).SelectedNode(up))
	// Without a class, because kube-controller-manager would set the provisioner of the class.
	s.createClaim(fixture.Claim("foreign").Namespace(s.ns).For("another.driver").SelectedNode(lost))
	s.runNodeCleanup()

	for _, name := range []string{"on-lost", "on-bare", "on-other"} {
		await.Until(t, name+" unset", func() bool { return s.selectedNode(name) == "" })
	}
	s.waitForEvent(s.ns, onLost.UID, "NodeGone", lost)
	s.waitForEvent(s.ns, onBare.UID, "NodeWithoutDriver", bare, s.ns)
	s.waitForEvent(s.ns, onOther.UID, "NodeWithoutDriver", other)
	if live := s.getClaim("on-bare"); live.Annotations["example.com/a"] != "b" || live.Labels["l"] != "m" {
		t.Errorf("other annotations or labels were removed: %v", live)
	}
	s.waitForCleanupRound("pass")
	for name, want := range map[string]string{"on-up": up, "foreign": lost} {
		if got := s.selectedNode(name); got != want {
			t.Errorf("claim %s is for node %q, want %q", name, got, want)
		}
	}
}

// A claim keeps its node if the driver returns within the grace period.
func TestClaimStaysWhenTheDriverReturns(t *testing.T) {
	t.Parallel()
	s := newEnvironment(t, lateBinding)
	node := s.nodeName("n")
	s.createNode(node, s.hostTopology(node))
	s.createClaim(s.claim("c").For(s.ns).SelectedNode(node))
	s.runNodeCleanup(func(cfg *nodecleanup.Config) { cfg.ClaimGrace = time.Hour })
	reads := func(r request) bool { return r.verb == "GET" && r.path == "/apis/storage.k8s.io/v1/csinodes/"+node }
	waitForReads := func() {
		before := s.requests.count(reads)
		await.Until(t, "the cleanup reads the node", func() bool { return s.requests.count(reads) >= before+3 })
	}
	waitForReads()
	csiNodes := s.clients.Core.StorageV1().CSINodes()
	if err := controlplane.Modify(t.Context(), node, csiNodes.Get, csiNodes.Update, func(csiNode *storagev1.CSINode) {
		csiNode.Spec = fixture.CSINode(node, s.ns, s.hostTopology(node)).Spec
	}); err != nil {
		t.Fatal(err)
	}
	waitForReads()
	if got := s.selectedNode("c"); got != node {
		t.Errorf("the claim is for node %q, want %q", got, node)
	}
}

// The released PersistentVolume of a deleted node is removed.
func TestPVOfADeletedNodeIsRemoved(t *testing.T) {
	t.Parallel()
	s := newEnvironment(t)
	up, lost := s.nodeName("up"), s.nodeName("lost")
	s.createNode(up, s.hostTopology(up), s.ns)
	s.createNode(lost, s.hostTopology(lost), s.ns)
	onLost := s.startOnNode(lost, memdriver.Config{})
	s.createClaim(s.claim("c"))
	pv := s.waitBound("c")
	onLost.stop()
	onUp := s.startOnNode(up, memdriver.Config{})
	s.runNodeCleanup()
	s.deleteClaim("c")
	await.Until(t, "released", func() bool { return s.getPV(pv.Name).Status.Phase == corev1.VolumeReleased })
	s.waitForCleanupRound("pass")
	if s.getPV(pv.Name) == nil {
		t.Fatal("the PersistentVolume of an existing node was removed")
	}
	s.deleteNode(t.Context(), lost)
	await.Until(t, "PersistentVolume is deleted", func() bool { return s.getPV(pv.Name) == nil })
	s.waitForEvent("default", pv.UID, "NodeGone", pv.Spec.CSI.VolumeHandle, "not deleted")
	if n := len(onUp.Calls("DeleteVolume")); n != 0 {
		t.Errorf("a driver of another node was called %d times", n)
	}
	if n := len(onLost.Volumes()); n != 1 {
		t.Errorf("%d volumes on the lost node", n)
	}
}

// The cleanup keeps PersistentVolumes that are accessible from an existing node, belong to one, have the policy Retain, are attached,
// or belong to other drivers.
func TestNodeCleanupKeepsOtherPVs(t *testing.T) {
	t.Parallel()
	s := newEnvironment(t)
	up, unlabelled, lost := s.nodeName("up"), s.nodeName("unlabelled"), s.nodeName("lost")
	s.createNode(up, s.hostTopology(up), s.ns)
	s.createNode(unlabelled, nil)
	gone := fixture.Claim("was").Namespace(s.ns).UID("00000000-0000-0000-0000-000000000001").Obj()
	save := func(name string, b *fixture.PVBuilder, identity string, hosts ...string) {
		t.Helper()
		pv := b.BoundTo(gone).Obj()
		pv.Name = s.nodeName(name)
		var places []*csi.Topology
		for _, host := range hosts {
			places = append(places, &csi.Topology{Segments: s.hostTopology(host)})
		}
		pv.Spec.NodeAffinity = topology.Affinity(places)
		pv.Spec.CSI.VolumeAttributes = map[string]string{wellknown.AttributeIdentity: identity}
		controlplane.Create(t, s.clients.Core.CoreV1().PersistentVolumes().Create, pv)
	}
	ours := func() *fixture.PVBuilder { return fixture.PV("pv").ProvisionedBy(s.ns) }
	save("kept", ours().Policy(corev1.PersistentVolumeReclaimRetain), "", lost)
	save("accessible", ours(), "", up)
	save("partly-accessible", ours(), "", lost, up)
	save("anywhere", ours(), "")
	save("labels-missing", ours(), "1-2-"+s.ns+"-"+unlabelled, lost)
	save("foreign", fixture.PV("pv").ProvisionedBy("another.driver"), "", lost)
	save("attached", ours(), "", lost)
	attachment := fixture.Attachment(s.nodeName("attached"), "attacher", s.nodeName("attached"), up)
	controlplane.Create(t, s.clients.Core.StorageV1().VolumeAttachments().Create, attachment)
	for _, name := range []string{"kept", "accessible", "partly-accessible", "anywhere", "labels-missing", "foreign", "attached"} {
		await.Until(t, name+" released", func() bool { return s.getPV(s.nodeName(name)).Status.Phase == corev1.VolumeReleased })
	}
	s.runNodeCleanup()
	for _, name := range []string{"first", "second"} {
		save(name, ours(), "1-2-"+s.ns+"-"+lost, lost)
		await.Until(t, name+" is deleted", func() bool { return s.getPV(s.nodeName(name)) == nil })
	}
	for _, name := range []string{"kept", "accessible", "partly-accessible", "anywhere", "labels-missing", "foreign", "attached"} {
		if pv := s.getPV(s.nodeName(name)); pv == nil || pv.DeletionTimestamp != nil {
			t.Errorf("PersistentVolume %s was deleted", name)
		}
	}
}
