package integration

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/topologyinformer"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/capacity"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// In node deployment the sweeper removes the CSIStorageCapacity objects of deleted nodes, and no others.
func TestCapacityOfDeletedNodes(t *testing.T) {
	t.Parallel()
	s := newLateBindingEnvironment(t)
	publishers := map[string]*publisher{}
	for _, zone := range []string{"a", "b"} {
		node := s.nodeName(zone)
		s.createNode(node, s.zone(zone), s.ns)
		publishers[zone] = s.startPublisherOf(s.ns, memdriver.Config{CapacityBytes: 10 << 30, Topology: s.zone(zone)}, func(cfg *capacity.Config) {
			cfg.Segments = topologyinformer.NewFixed(node, &csi.Topology{Segments: s.zone(zone)})
			cfg.Objects = s.capacityObjects(s.ns, capacity.ManagedBy(node))
		})
	}
	before := s.waitPublished(publishers["b"], "zone=a 10Gi", "zone=b 10Gi")
	sweeper, err := capacity.NewSweeper(capacity.SweeperConfig{
		Client: s.clients.Capacity, Metadata: s.clients.Metadata, DriverName: s.ns, Namespace: s.ns, Interval: 50 * time.Millisecond,
	})
	if err != nil {
		t.Fatal(err)
	}
	runController(t, sweeper.Run)
	publishers["b"].waitPolls(s, 5)
	if diff := cmp.Diff(resourceVersions(before), resourceVersions(s.published())); diff != "" {
		t.Errorf("objects of existing nodes (-before +after):\n%s", diff)
	}
	publishers["a"].stop()
	s.deleteNode(t.Context(), s.nodeName("a"))
	after := s.waitPublished(publishers["b"], "zone=b 10Gi")
	if diff := cmp.Diff(resourceVersions(before[1:]), resourceVersions(after)); diff != "" {
		t.Errorf("the object of the other node (-before +after):\n%s", diff)
	}
}

// With many nodes, two classes and four workers each object is created once, and there are no other writes.
func TestCapacityOfManyNodes(t *testing.T) {
	t.Parallel()
	controlplane.Long(t, "a hundred nodes, which all other tests would cache")
	const nodes = 100
	s := newLateBindingEnvironment(t)
	second := fixture.Class(s.ns + "-2").Provisioner(s.ns).WaitForFirstConsumer().Obj()
	controlplane.Create(t, s.clients.Core.StorageV1().StorageClasses().Create, second)
	var creating sync.WaitGroup
	for worker := range 10 {
		creating.Go(func() {
			for n := worker; n < nodes; n += 10 {
				name := fmt.Sprint(n)
				s.createNode(s.nodeName(name), map[string]string{s.ns + "/zone": fmt.Sprint(n % 3), s.ns + "/host": name}, s.ns)
			}
		})
	}
	p := s.startPublisher() // while nodes are created
	creating.Wait()
	await.Until(t, "an object for each node and class", func() bool { return len(s.published()) == 2*nodes })
	p.waitPolls(s, 2)
	if posts, puts, deletes := s.countWrites("POST"), s.countWrites("PUT"), s.countWrites("DELETE"); posts != 2*nodes || puts+deletes != 0 {
		t.Errorf("%d creates, %d updates, %d deletes, want %d creates", posts, puts, deletes, 2*nodes)
	}
	seen := map[string]bool{}
	for _, object := range s.published() {
		if line := s.describe(object); seen[line] {
			t.Errorf("two objects for %s", line)
		} else {
			seen[line] = true
		}
		if !strings.HasPrefix(object.Name, "csisc-") {
			t.Errorf("object is called %s, want csisc-…", object.Name)
		}
	}
}
