package integration

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/topologyinformer"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/capacity"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// After a restart only outdated objects are written.
func TestCapacityAfterARestart(t *testing.T) {
	t.Parallel()
	s := newLateBindingEnvironment(t)
	s.createNode(s.nodeName("a"), s.zone("a"), s.ns)
	s.createNode(s.nodeName("b"), s.zone("b"), s.ns)
	s.createNode(s.nodeName("c"), s.zone("c"), s.ns)
	first := s.startPublisher()
	before := s.waitPublished(first, "zone=a 10Gi", "zone=b 10Gi", "zone=c 10Gi")
	first.stop()

	s.deleteNode(t.Context(), s.nodeName("c"))
	s.createNode(s.nodeName("d"), s.zone("d"), s.ns)
	second := s.startPublisher()
	second.editResponse(s, "b", func(r *csi.GetCapacityResponse) { r.AvailableCapacity = 1 << 30 })
	after := s.waitPublished(second, "zone=a 10Gi", "zone=b 1Gi", "zone=d 10Gi")
	if diff := cmp.Diff(resourceVersions(before[:1]), resourceVersions(after[:1])); diff != "" {
		t.Errorf("the unchanged object (-before +after):\n%s", diff)
	}
	if before[1].UID != after[1].UID {
		t.Error("the object whose capacity changed was replaced, want an update")
	}
	if posts, deletes := s.countWrites("POST"), s.countWrites("DELETE"); posts != 4 || deletes != 1 {
		t.Errorf("%d creates and %d deletes in all, want 4 and 1", posts, deletes)
	}
}

// When another pod with another owner takes over, the objects stay and their controller reference is replaced. Other owner
// references stay.
func TestCapacityOwnerChanges(t *testing.T) {
	t.Parallel()
	s := newLateBindingEnvironment(t)
	s.createNode(s.nodeName("a"), s.zone("a"), s.ns)
	reference := func(name string, controller bool) metav1.OwnerReference {
		object := controlplane.Create(t, s.clients.Core.CoreV1().ConfigMaps(s.ns).Create, &corev1.ConfigMap{Name: name})
		ref := metav1.OwnerReference{APIVersion: "v1", Kind: "ConfigMap", Name: name, UID: object.UID}
		if controller {
			ref.Controller = new(true)
		}
		return ref
	}
	old, next, other := reference("old", true), reference("next", true), reference("other", false)
	first := s.startPublisher(func(cfg *capacity.Config) { cfg.Owner = &old })
	before := s.waitPublished(first, "zone=a 10Gi")[0]
	first.stop()
	before.OwnerReferences = append(before.OwnerReferences, other)
	if _, err := s.clients.Core.StorageV1().CSIStorageCapacities(s.ns).Update(t.Context(), &before, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	second := s.startPublisher(func(cfg *capacity.Config) { cfg.Owner = &next })
	await.Until(t, "the new owner", func() bool { return len(s.published()) == 1 && s.published()[0].OwnerReferences[0].UID != old.UID })
	after := s.waitPublished(second, "zone=a 10Gi")[0]
	if diff := cmp.Diff([]metav1.OwnerReference{other, next}, after.OwnerReferences); diff != "" {
		t.Errorf("owners (-want +got):\n%s", diff)
	}
	if before.UID != after.UID {
		t.Error("the object was replaced")
	}
	// A publisher without an owner does not change the references.
	second.stop()
	third := s.startPublisher()
	if diff := cmp.Diff(resourceVersions([]storagev1.CSIStorageCapacity{after}), resourceVersions(s.waitPublished(third, "zone=a 10Gi"))); diff != "" {
		t.Errorf("object of a publisher without owner (-before +after):\n%s", diff)
	}
}

// Two drivers and an instance in node deployment publish in one namespace. None changes the objects of another.
func TestCapacityOfSeveralDriversInOneNamespace(t *testing.T) {
	t.Parallel()
	s := newLateBindingEnvironment(t)
	other := s.ns + "-other"
	s.createNode(s.nodeName("a"), s.zone("a"), s.ns, other)
	class := fixture.Class(other).Provisioner(other).WaitForFirstConsumer().Obj()
	controlplane.Create(t, s.clients.Core.StorageV1().StorageClasses().Create, class)
	one := s.startPublisher()
	s.waitPublished(one, "zone=a 10Gi")
	two := s.startPublisherOf(other, memdriver.Config{CapacityBytes: 20 << 30, Topology: s.zone("a")})
	s.waitPublished(two, "-other zone=a 20Gi", "zone=a 10Gi")
	local := s.startPublisherOf(s.ns, memdriver.Config{CapacityBytes: 30 << 30, Topology: s.zone("n")}, func(cfg *capacity.Config) {
		cfg.Segments = topologyinformer.NewFixed("n", &csi.Topology{Segments: s.zone("n")})
		cfg.Objects = s.capacityObjects(s.ns, "external-provisioner-n")
	})
	before := s.waitPublished(local, "-other zone=a 20Gi", "zone=a 10Gi", "zone=n 30Gi")
	two.stop()
	one.waitPolls(s, 5)
	s.deleteNode(t.Context(), s.nodeName("a"))
	after := s.waitPublished(local, "-other zone=a 20Gi", "zone=n 30Gi")
	if diff := cmp.Diff(resourceVersions([]storagev1.CSIStorageCapacity{before[0], before[2]}), resourceVersions(after)); diff != "" {
		t.Errorf("objects of others (-before +after):\n%s", diff)
	}
}

// Objects follow a class that is changed, deleted, replaced, and replaced by one with immediate binding.
func TestCapacityFollowsClasses(t *testing.T) {
	t.Parallel()
	s := newLateBindingEnvironment(t)
	s.createNode(s.nodeName("a"), s.zone("a"), s.ns)
	s.createNode(s.nodeName("b"), s.zone("b"), s.ns)
	classes := s.clients.Core.StorageV1().StorageClasses()
	p := s.startPublisher()
	before := s.waitPublished(p, "zone=a 10Gi", "zone=b 10Gi")

	class, err := classes.Get(t.Context(), s.ns, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	class.Labels = map[string]string{"changed": "yes"}
	if _, err := classes.Update(t.Context(), class, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(resourceVersions(before), resourceVersions(s.waitPublished(p, "zone=a 10Gi", "zone=b 10Gi"))); diff != "" {
		t.Errorf("objects of a class that changed (-before +after):\n%s", diff)
	}
	replace := func(edit func(*fixture.ClassBuilder)) {
		t.Helper()
		if err := classes.Delete(t.Context(), s.ns, metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		b := fixture.Class(s.ns).Provisioner(s.ns).Parameter("version", "2")
		edit(b)
		controlplane.Create(t, classes.Create, b.Obj())
	}
	// The parameters of the new class give another capacity, which tells its objects from those that are yet to go.
	p.Add(memdriver.Rule{
		Method: "GetCapacity",
		When: func(call memdriver.Call) bool {
			request, ok := call.Request.(*csi.GetCapacityRequest)
			return ok && request.GetParameters()["version"] == "2"
		},
		Edit: func(proto.Message) proto.Message { return &csi.GetCapacityResponse{AvailableCapacity: 2 << 30} },
	})
	replace(func(b *fixture.ClassBuilder) { b.WaitForFirstConsumer() })
	s.waitPublished(p, "zone=a 2Gi", "zone=b 2Gi")
	replace(func(*fixture.ClassBuilder) {}) // immediate binding
	await.Until(t, "no object", func() bool { return len(s.published()) == 0 })
	replace(func(b *fixture.ClassBuilder) { b.WaitForFirstConsumer().Provisioner("other.example.com") })
	replace(func(b *fixture.ClassBuilder) { b.WaitForFirstConsumer() })
	s.waitPublished(p, "zone=a 2Gi", "zone=b 2Gi")
	if err := classes.Delete(t.Context(), s.ns, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	await.Until(t, "no object", func() bool { return len(s.published()) == 0 })
}

// Objects follow a topology label that is removed, restored and changed.
func TestCapacityFollowsLabels(t *testing.T) {
	t.Parallel()
	s := newLateBindingEnvironment(t)
	s.createNode(s.nodeName("a"), s.zone("a"), s.ns)
	s.createNode(s.nodeName("b"), s.zone("b"), s.ns)
	s.createNode(s.nodeName("b2"), s.zone("b"), s.ns)
	p := s.startPublisher()
	s.waitPublished(p, "zone=a 10Gi", "zone=b 10Gi")
	label := func(node string, value string) {
		t.Helper()
		patch := fmt.Sprintf(`{"metadata":{"labels":{%q:%s}}}`, s.ns+"/zone", value)
		if _, err := s.clients.Core.CoreV1().Nodes().Patch(t.Context(), s.nodeName(node), types.MergePatchType, []byte(patch), metav1.PatchOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	label("a", "null")
	s.waitPublished(p, "zone=b 10Gi")
	label("a", `"a"`)
	s.waitPublished(p, "zone=a 10Gi", "zone=b 10Gi")
	label("b", `"c"`)
	s.waitPublished(p, "zone=a 10Gi", "zone=b 10Gi", "zone=c 10Gi")
	label("b2", `"c"`)
	s.waitPublished(p, "zone=a 10Gi", "zone=c 10Gi")
}

// Another client removes and restores the labels of an object, deletes one, changes its capacity, and creates one for a missing class.
func TestCapacityObjectsChangedByOthers(t *testing.T) {
	t.Parallel()
	s := newLateBindingEnvironment(t)
	s.createNode(s.nodeName("a"), s.zone("a"), s.ns)
	api := s.clients.Core.StorageV1().CSIStorageCapacities(s.ns)
	p := s.startPublisher()
	ours := s.waitPublished(p, "zone=a 10Gi")[0]

	stripped := ours.DeepCopy()
	stripped.Labels = nil
	stripped, err := api.Update(t.Context(), stripped, metav1.UpdateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	both := s.waitPublished(p, "zone=a 10Gi", "zone=a 10Gi")
	if !slices.Contains(resourceVersions(both), resourceVersions([]storagev1.CSIStorageCapacity{*stripped})[0]) {
		t.Error("the object without our labels was touched")
	}
	stripped.Labels = ours.Labels
	if _, err := api.Update(t.Context(), stripped, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	left := s.waitPublished(p, "zone=a 10Gi")[0]

	if err := api.Delete(t.Context(), left.Name, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	await.Until(t, "another object", func() bool { now := s.published(); return len(now) == 1 && now[0].UID != left.UID })
	now := s.waitPublished(p, "zone=a 10Gi")[0]

	now.Capacity = resource.NewQuantity(7, resource.BinarySI)
	if _, err := api.Update(t.Context(), &now, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	unwanted := ours.DeepCopy()
	unwanted.ObjectMeta = metav1.ObjectMeta{GenerateName: "unwanted-", Labels: ours.Labels}
	unwanted.StorageClassName = "gone"
	controlplane.Create(t, api.Create, unwanted)
	s.waitPublished(p, "zone=a 10Gi")
}

// If GetCapacity fails for one zone, its published capacity stays until a valid response, and the other zone is updated.
func TestCapacityWithDriverErrors(t *testing.T) {
	t.Parallel()
	s := newLateBindingEnvironment(t)
	s.createNode(s.nodeName("a"), s.zone("a"), s.ns)
	s.createNode(s.nodeName("b"), s.zone("b"), s.ns)
	var hanging atomic.Bool
	hangs := func(r *csi.GetCapacityRequest) bool {
		return hanging.Load() && s.forZone("b")(memdriver.Call{Request: r})
	}
	p := s.startPublisher(func(cfg *capacity.Config) { cfg.Driver = shortTimeoutDriver{cfg.Driver, hangs} })
	s.waitPublished(p, "zone=a 10Gi", "zone=b 10Gi")
	bytes := int64(10 << 30)
	for name, rule := range map[string]memdriver.Rule{
		"fails":         {Code: codes.Internal},
		"unimplemented": {Code: codes.Unimplemented},
		"hangs":         {Hang: true},
		"negative": {Edit: func(proto.Message) proto.Message {
			return &csi.GetCapacityResponse{AvailableCapacity: -1}
		}},
		"negative maximum": {Edit: func(proto.Message) proto.Message {
			return &csi.GetCapacityResponse{MaximumVolumeSize: wrapperspb.Int64(-1)}
		}},
	} {
		was := resource.NewQuantity(bytes, resource.BinarySI).String()
		bytes += 1 << 30
		now := bytes // for the closures of this iteration
		is := resource.NewQuantity(now, resource.BinarySI).String()
		more := func(r *csi.GetCapacityResponse) { r.AvailableCapacity = now }
		// Polling continues, so the failure must be set before the new capacity.
		rule.Method, rule.When = "GetCapacity", s.forZone("b")
		hanging.Store(rule.Hang)
		remove := p.Add(rule)
		p.editResponse(s, "a", more)
		await.Until(t, name+": the other zone is updated", func() bool { return s.describe(s.published()[0]) == "zone=a "+is })
		if got := s.describe(s.published()[1]); got != "zone=b "+was {
			t.Errorf("%s: %q is published, want %q still", name, got, "zone=b "+was)
		}
		p.editResponse(s, "b", more)
		remove()
		hanging.Store(false)
		s.waitPublished(p, "zone=a "+is, "zone=b "+is)
	}
	p.editResponse(s, "a", func(r *csi.GetCapacityResponse) { r.AvailableCapacity = 0 })
	p.editResponse(s, "b", func(r *csi.GetCapacityResponse) {
		r.AvailableCapacity, r.MaximumVolumeSize = 7<<30, wrapperspb.Int64(1<<30)
	})
	s.waitPublished(p, "zone=a 0", "zone=b 7Gi at most 1Gi")
	// A new node without capacity gets an object, too.
	p.editResponse(s, "c", func(r *csi.GetCapacityResponse) { r.AvailableCapacity = 0 })
	s.createNode(s.nodeName("c"), s.zone("c"), s.ns)
	s.waitPublished(p, "zone=a 0", "zone=b 7Gi at most 1Gi", "zone=c 0")
}

// During a restart of the driver its objects stay. Afterwards they get its new capacity.
func TestCapacityDuringADriverRestart(t *testing.T) {
	t.Parallel()
	s := newLateBindingEnvironment(t)
	s.createNode(s.nodeName("a"), s.zone("a"), s.ns)
	p := s.startPublisher()
	before := s.waitPublished(p, "zone=a 10Gi")
	p.Stop()
	time.Sleep(500 * time.Millisecond) // more than two polls
	if diff := cmp.Diff(resourceVersions(before), resourceVersions(s.published())); diff != "" {
		t.Errorf("objects during the restart (-before +after):\n%s", diff)
	}
	p.Change(func(cfg *memdriver.Config) { cfg.CapacityBytes = 5 << 30 })
	if err := p.Start(); err != nil {
		t.Fatal(err)
	}
	s.waitPublished(p, "zone=a 5Gi")
}

// A driver without topology has one object per class, for all nodes, which is written once.
func TestCapacityWithoutTopology(t *testing.T) {
	t.Parallel()
	s := newLateBindingEnvironment(t)
	s.createNode(s.nodeName("a"), nil, s.ns)
	s.createNode(s.nodeName("b"), nil, s.ns)
	p := s.startPublisherOf(s.ns, memdriver.Config{CapacityBytes: 10 << 30})
	s.waitPublished(p, "10Gi")
	if got := s.countWrites("POST"); got != 1 {
		t.Errorf("%d creates, want one", got)
	}
}

// After a volume is created, the capacity of its zone is updated immediately, without waiting for the next poll.
func TestCapacityAfterAVolume(t *testing.T) {
	t.Parallel()
	s := newLateBindingEnvironment(t)
	s.createNode(s.nodeName("a"), s.zone("a"), s.ns)
	s.createNode(s.nodeName("b"), s.zone("b"), s.ns)
	p := s.startPublisher(func(cfg *capacity.Config) { cfg.PollInterval = time.Hour })
	await.Until(t, "both objects", func() bool { return len(s.published()) == 2 })
	p.Change(func(cfg *memdriver.Config) { cfg.CapacityBytes = 8 << 30 })
	p.ForgetCalls()
	p.VolumeCreated(s.ns, topology.Affinity([]*csi.Topology{{Segments: s.zone("b")}}))
	await.Until(t, "the zone of the volume is up to date", func() bool { return s.describe(s.published()[1]) == "zone=b 8Gi" })
	if got := s.describe(s.published()[0]); got != "zone=a 10Gi" || len(p.Calls("GetCapacity")) != 1 {
		t.Errorf("%q is published for the other zone after %d calls, want 10Gi and one call", got, len(p.Calls("GetCapacity")))
	}
	p.CreateFailed(s.ns)
	await.Until(t, "both zones are up to date", func() bool { return s.describe(s.published()[0]) == "zone=a 8Gi" })
}
