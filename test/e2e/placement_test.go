package e2e

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// zonalEnvironment has a driver with topology, and no nodes yet.
func zonalEnvironment(t *testing.T) *environment {
	t.Helper()
	return &environment{World: sidecar.NewWorld(t, cluster.Shared(t), memdriver.Config{Topology: map[string]string{zoneKey: "a"}}), t: t}
}

// requestedZones creates the claim, and returns the zones that its first call requires and prefers.
func (s *environment) requestedZones(claim *fixture.ClaimBuilder) (requisite, preferred string) {
	s.t.Helper()
	requirement := s.waitForCreate("pvc-" + string(s.Claim(s.t, claim).UID)).Create().GetAccessibilityRequirements()
	zones := func(terms []*csi.Topology) (text string) {
		for _, term := range terms {
			text += strings.Join(slices.Sorted(maps.Values(term.GetSegments())), ",")
		}
		return text
	}
	return zones(requirement.GetRequisite()), zones(requirement.GetPreferred())
}

// waitForFailure waits for a failure of the claim whose event has all the texts.
func (s *environment) waitForFailure(claim string, texts ...string) {
	s.t.Helper()
	await.Eventually(s.t, fmt.Sprintf("%s has an event with %q", claim, texts), func(ctx context.Context) (bool, error) {
		list, err := s.Client.CoreV1().Events(s.Namespace).List(ctx, metav1.ListOptions{FieldSelector: "reason=ProvisioningFailed,involvedObject.name=" + claim})
		return err == nil && slices.ContainsFunc(list.Items, func(event corev1.Event) bool {
			return !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(event.Message, text) })
		}), err
	})
}

func TestClonesPreferTheZoneOfTheirSource(t *testing.T) {
	t.Parallel()
	s := zonalEnvironment(t)
	s.createZones("a", "b", "c")
	class := s.Class(t, fixture.Class("c"))
	sidecar.Start(t, s.Options())
	s.Claim(t, fixture.Claim("source").Class(class).SelectedNode(s.Namespace+"-b"))
	s.createSnapshot("snap", "source")
	restored := map[byte]bool{}
	for i := range 3 {
		requisite, preferred := s.requestedZones(fixture.Claim(fmt.Sprint("clone-", i)).Class(class).FromClaim("source"))
		if requisite != "abc" || preferred != "bac" && preferred != "bca" {
			t.Errorf("clone %d requires the zones %q and prefers %q", i, requisite, preferred)
		}
		_, preferred = s.requestedZones(fixture.Claim(fmt.Sprint("restore-", i)).Class(class).FromSnapshot("snap"))
		restored[preferred[0]] = true
	}
	if len(restored) != 3 {
		t.Errorf("three restores prefer %d zones", len(restored))
	}

	s.Driver.Add(memdriver.Rule{Method: "CreateVolume", Code: codes.Internal, Message: "too far"})
	s.Claim(t, fixture.Claim("far").Class(class).FromClaim("source").SelectedNode(s.Namespace+"-a"))
	s.waitForFailure("far", "too far", s.Namespace+"/source is in {"+zoneKey+"=b}", s.Namespace+`-a" cannot reach`)
}

// startNodes starts a driver and a sidecar for each of the nodes a, b and c. The driver of the world is that of a.
func (s *environment) startNodes(names ...string) map[string]*memdriver.Driver {
	s.t.Helper()
	drivers := map[string]*memdriver.Driver{}
	for _, name := range names {
		drivers[name] = s.Driver
		if name != "a" {
			drivers[name] = memdriver.Serve(s.t, memdriver.Config{Name: s.Driver.Name(), Topology: map[string]string{zoneKey: name}})
		}
		s.startNode(name, drivers[name])
	}
	return drivers
}

// startNode starts the sidecar of a node.
func (s *environment) startNode(name string, driver *memdriver.Driver) *sidecar.Sidecar {
	s.t.Helper()
	o := s.Options("--node-deployment", "--strict-topology", "--node-deployment-base-delay=100ms", "--node-deployment-max-delay=200ms")
	o.Socket, o.Env = driver.Socket(), []string{"NODE_NAME=" + s.Namespace + "-" + name, "POD_NAME=pod-" + name}
	started := sidecar.Start(s.t, o)
	started.MustBeReady(s.t)
	return started
}

// Nodes a, b and c run a sidecar, and d does not. Each node is a zone.
func TestTheNodeOfTheSourceTakesTheClaim(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "the minute that the node of a source has to take a claim")
	s := zonalEnvironment(t)
	s.createZones("a", "b", "c", "d")
	class := s.Class(t, fixture.Class("c"))
	drivers := s.startNodes("a", "b", "c")
	wantOnA := func(name string) {
		t.Helper()
		claim, _ := s.Bound(t, name)
		if node := claim.Annotations[wellknown.AnnSelectedNode]; node != s.Namespace+"-a" {
			t.Errorf("%s is on node %s", name, node)
		}
	}

	// The clone of a volume on d waits for a minute, in which the rest happens.
	onD := fixture.PV(s.Namespace + "-on-d").Driver(s.Driver.Name()).Class(class).Policy(corev1.PersistentVolumeReclaimRetain).Obj()
	onD.Spec.NodeAffinity = topology.Affinity([]*csi.Topology{{Segments: map[string]string{zoneKey: "d"}}})
	s.bindStatic("on-d", onD)
	began := time.Now()
	s.Claim(t, fixture.Claim("stranded").Class(class).FromClaim("on-d"))

	// These come before their sources.
	for i := range 4 {
		s.Claim(t, fixture.Claim(fmt.Sprint("clone-", i)).Class(class).FromClaim("source"))
	}
	s.waitForFailure("clone-0", "no node takes the PVC", s.Namespace+"/source")
	s.Claim(t, fixture.Claim("source").Class(class).SelectedNode(s.Namespace+"-a"))
	s.createSnapshot("snap", "source")
	contents := s.snapshotClient().SnapshotV1().VolumeSnapshotContents()
	if err := cluster.Modify(t.Context(), s.Namespace+"-snap", contents.Get, contents.Update, func(content *snapv1.VolumeSnapshotContent) {
		content.Labels = map[string]string{wellknown.LabelSnapshotNode: s.Namespace + "-a"}
	}); err != nil {
		t.Fatal(err)
	}
	for i := range 4 {
		s.Claim(t, fixture.Claim(fmt.Sprint("restore-", i)).Class(class).FromSnapshot("snap"))
	}
	for i := range 4 {
		wantOnA(fmt.Sprint("clone-", i))
		wantOnA(fmt.Sprint("restore-", i))
	}

	// Node a is full. The others try when it has given the claim back, and cannot find the source.
	s.Driver.Add(memdriver.Fail("CreateVolume", codes.ResourceExhausted, 0))
	name := "pvc-" + string(s.Claim(t, fixture.Claim("big").Class(class).FromSnapshot("snap")).UID)
	refused := s.waitForCreate(name)
	s.waitForFailure("big", `snap is on node "`+s.Namespace+`-a"`, "cannot reach")
	for _, call := range slices.Concat(drivers["b"].Calls("CreateVolume"), drivers["c"].Calls("CreateVolume")) {
		if call.Key == name && call.Begin.Before(refused.Begin) {
			t.Errorf("another node was called before that of the source: %v", call)
		}
	}

	s.Driver.ClearRules()
	s.waitForFailure("stranded", "on-d is in {"+zoneKey+"=d}")
	if waited := time.Since(began); waited < time.Minute {
		t.Errorf("another node than that of the source has taken the claim after %s", waited)
	}
}

// The node of the source is away for longer than its priority lasts. The other node takes the clone and cannot copy that far.
func TestCloneReturnsToTheNodeOfItsSource(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "the minute that the node of a source has to take a claim")
	s := zonalEnvironment(t)
	s.createZones("a", "b", "c")
	class := s.Class(t, fixture.Class("c"))
	onA := s.startNode("a", s.Driver)
	s.Claim(t, fixture.Claim("source").Class(class).SelectedNode(s.Namespace+"-a"))
	s.Bound(t, "source")
	stopCleanly(t, onA)
	s.startNodes("b", "c")

	s.Claim(t, fixture.Claim("clone").Class(class).FromClaim("source"))
	if message := s.Event(t, "clone", "WaitForSourceNode"); !strings.Contains(message, "{"+zoneKey+"=a}") {
		t.Errorf("the event does not say where the source is: %s", message)
	}
	s.waitForFailure("clone", "source is in {"+zoneKey+"=a}", "given back")
	s.waitForAnnotation("clone", wellknown.AnnSelectedNode, false)

	s.startNode("a", s.Driver)
	if claim, _ := s.Bound(t, "clone"); claim.Annotations[wellknown.AnnSelectedNode] != s.Namespace+"-a" {
		t.Errorf("the clone is on node %s", claim.Annotations[wellknown.AnnSelectedNode])
	}
	waits, err := s.Client.CoreV1().Events(s.Namespace).List(t.Context(), metav1.ListOptions{FieldSelector: "reason=WaitForSourceNode"})
	if err != nil || len(waits.Items) != 1 {
		t.Errorf("want one event about the wait, got %v, %v", waits, err)
	}
}

// bindStatic creates the PersistentVolume and a claim for it, and waits until they are bound.
func (s *environment) bindStatic(claim string, pv *corev1.PersistentVolume) {
	s.t.Helper()
	pvs := s.Client.CoreV1().PersistentVolumes()
	cluster.Create(s.t, pvs.Create, pv)
	s.cleanUp(func(ctx context.Context) error { return pvs.Delete(ctx, pv.Name, metav1.DeleteOptions{}) })
	s.Claim(s.t, fixture.Claim(claim).Class(pv.Spec.StorageClassName).Volume(pv.Name))
	s.Bound(s.t, claim)
}

func TestCloneOfAMigratedVolume(t *testing.T) {
	t.Parallel()
	s := &environment{World: sidecar.NewWorld(t, cluster.Shared(t), memdriver.Config{Name: "cinder.csi.openstack.org"}), t: t}
	class := s.Class(t, fixture.Class("c"))
	// The driver has no such volume, and only pretends.
	s.Driver.Add(memdriver.Rule{Method: "CreateVolume", Skip: true, Edit: func(proto.Message) proto.Message {
		return &csi.CreateVolumeResponse{Volume: &csi.Volume{VolumeId: s.Namespace, ContentSource: &csi.VolumeContentSource{}}}
	}})
	old := fixture.PV(s.Namespace).Class("in-tree").Annotation(wellknown.AnnProvisionedBy, "kubernetes.io/cinder").
		Policy(corev1.PersistentVolumeReclaimRetain).Obj()
	old.Spec.PersistentVolumeSource = corev1.PersistentVolumeSource{Cinder: &corev1.CinderPersistentVolumeSource{VolumeID: "old-1"}}
	s.bindStatic("source", old)
	sidecar.Start(t, s.Options())
	call := s.waitForCreate("pvc-" + string(s.Claim(t, fixture.Claim("clone").Class(class).FromClaim("source")).UID))
	if id := call.Create().GetVolumeContentSource().GetVolume().GetVolumeId(); id != "old-1" {
		t.Errorf("the source is %q", id)
	}
	s.Bound(t, "clone")
}

// Without topology, every node gets volumes, so the scheduler needs capacity for each of them.
func TestCapacityCoversAllNodesIfTopologyIsOff(t *testing.T) {
	t.Parallel()
	s := withDriver(t, memdriver.Config{})
	s.createNode(s.Namespace+"-with-key", map[string]string{zoneKey: "a-of-" + s.Namespace})
	s.createNode(s.Namespace+"-keyless", map[string]string{})
	s.Class(t, fixture.Class("late").WaitForFirstConsumer())
	o := s.Options("--enable-capacity")
	o.Env = deploymentPodEnvironment(t, s.World)
	sidecar.Start(t, o)

	objects := s.waitForCapacityObjects(2)
	keys := len(objects[0].NodeTopology.MatchLabels) + len(objects[1].NodeTopology.MatchLabels)
	expect(t, keys == 1, "one object for the zone, and one for all nodes", objects)
}

func TestDriverWithoutTopologyKeys(t *testing.T) {
	t.Parallel()
	s := zonalEnvironment(t)
	s.createNode(s.Namespace, map[string]string{})
	s.createNode(s.Namespace+"-bare", nil)
	cluster.Create(t, s.Client.StorageV1().CSINodes().Create, fixture.CSINode(s.Namespace+"-bare", "other.example.com", nil))
	class := s.Class(t, fixture.Class("c"))
	strict := sidecar.Start(t, s.Options())
	s.Claim(t, fixture.Claim("immediate").Class(class))
	s.Claim(t, fixture.Claim("selected").Class(class).SelectedNode(s.Namespace))
	s.waitForFailure("immediate", "--topology-optional")
	s.waitForFailure("selected", "--topology-optional")
	stopCleanly(t, strict)

	sidecar.Start(t, s.Options("--topology-optional"))
	s.Claim(t, fixture.Claim("unregistered").Class(class).SelectedNode(s.Namespace+"-bare"))
	s.Claim(t, fixture.Claim("restricted").Class(s.Class(t, fixture.Class("zonal").Allow(zoneKey, "a"))).SelectedNode(s.Namespace))
	s.Bound(t, "immediate")
	s.Bound(t, "selected")
	s.waitForFailure("unregistered", "not registered there")
	s.waitForFailure("restricted", "allowedTopologies")
	for _, call := range s.Driver.Calls("CreateVolume") {
		if call.Create().GetAccessibilityRequirements() != nil {
			t.Errorf("a call has a requirement: %v", call)
		}
	}
}

func TestAllowedTopologiesByOtherLabels(t *testing.T) {
	t.Parallel()
	for mode, want := range map[string][2]string{"--node-deployment=false": {"ab", "ab"}, "--node-deployment": {"a", "a"}} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			s := zonalEnvironment(t)
			s.createZones("a", "b", "c")
			nodes := s.Client.CoreV1().Nodes()
			for _, zone := range []string{"a", "b", "c"} {
				if err := cluster.Modify(t.Context(), s.Namespace+"-"+zone, nodes.Get, nodes.Update, func(node *corev1.Node) {
					node.Labels[corev1.LabelTopologyZone] = "std-" + zone
				}); err != nil {
					t.Fatal(err)
				}
			}
			o := s.Options("--keep-node-topology", mode)
			o.Env = []string{"NODE_NAME=" + s.Namespace + "-a"}
			sidecar.Start(t, o)
			onA := func(name string, zones ...string) *fixture.ClaimBuilder {
				class := s.Class(t, fixture.Class(name).WaitForFirstConsumer().Allow(corev1.LabelTopologyZone, zones...))
				return fixture.Claim(name).Class(class).SelectedNode(s.Namespace + "-a")
			}
			if requisite, preferred := s.requestedZones(onA("allowed", "std-a", "std-b")); [2]string{requisite, preferred} != want {
				t.Errorf("the zones %q are required and %q preferred, want %q", requisite, preferred, want)
			}
			s.Bound(t, "allowed")
			s.Claim(t, onA("excluded", "std-c"))
			s.waitForFailure("excluded", corev1.LabelTopologyZone+"=std-a", "not in allowedTopologies")
		})
	}
}

func TestClaimIsWokenByItsAttributesClass(t *testing.T) {
	t.Parallel()
	cluster.Shared(t).Require(t, cluster.AttributesClasses)
	s := &environment{World: newWorld(t), t: t}
	class := s.Class(t, fixture.Class("c"))
	s.Claim(t, fixture.Claim("data").Class(class).AttributesClass(s.Namespace))
	s.waitForAnnotation("data", wellknown.AnnStorageProvisioner, true)
	sidecar.Start(t, s.Options("--retry-interval-start=1h", "--retry-interval-max=1h"))
	s.waitForFailure("data", "VolumeAttributesClass", "not found")
	classes := s.Client.StorageV1().VolumeAttributesClasses()
	cluster.Create(t, classes.Create, &storagev1.VolumeAttributesClass{
		Name: s.Namespace, DriverName: s.Driver.Name(), Parameters: map[string]string{"iops": "1"},
	})
	s.cleanUp(func(ctx context.Context) error { return classes.Delete(ctx, s.Namespace, metav1.DeleteOptions{}) })
	s.Bound(t, "data")
}
