package integration

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	rbacv1 "k8s.io/api/rbac/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/topologyinformer"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/capacity"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// newLateBindingEnvironment creates an environment whose class has the binding mode WaitForFirstConsumer.
func newLateBindingEnvironment(t *testing.T) *environment {
	t.Helper()
	return newEnvironment(t, lateBinding)
}

// publisher is a running capacity controller with its driver.
type publisher struct {
	*memdriver.Driver
	*capacity.Controller
	stop func()
}

// startPublisher starts a capacity controller with a driver that reports 10Gi for each segment. It polls each 200 ms and has only the
// rights of the capacity feature.
func (s *environment) startPublisher(edit ...func(*capacity.Config)) *publisher {
	s.Helper()
	return s.startPublisherOf(s.ns, memdriver.Config{CapacityBytes: 10 << 30, Topology: s.zone("a")}, edit...)
}

// startPublisherOf is startPublisher for a driver with that name and configuration.
func (s *environment) startPublisherOf(name string, mem memdriver.Config, edit ...func(*capacity.Config)) *publisher {
	s.Helper()
	mem.Name = name
	p := &publisher{Driver: memdriver.Serve(s.T, mem)}
	d, err := driver.Connect(s.Context(), driver.Config{Address: p.Socket(), Timeout: driverTimeout})
	if err != nil {
		s.Fatal(err)
	}
	s.Cleanup(d.Close)
	index, err := topologyinformer.New(topologyinformer.Config{Driver: name, Client: s.clients.Core, Metadata: s.clients.Metadata})
	if err != nil {
		s.Fatal(err)
	}
	classes, err := cluster.NewInformers(cluster.InformersConfig{Client: s.clients.Core, Driver: name})
	if err != nil {
		s.Fatal(err)
	}
	cfg := capacity.Config{
		Driver: d, Segments: index, Classes: classes, Objects: s.capacityObjects(name, wellknown.ManagedByBase), Gate: d.Gate,
		PollInterval: 200 * time.Millisecond, Threads: 4, RetryStart: 20 * time.Millisecond, RetryMax: 200 * time.Millisecond,
	}
	for _, change := range edit {
		change(&cfg)
	}
	if p.Controller, err = capacity.New(cfg); err != nil {
		s.Fatal(err)
	}
	stop, cancel := context.WithCancel(s.Context())
	var running sync.WaitGroup
	for _, run := range []func(context.Context){index.Run, classes.Run, cfg.Objects.RunWithContext} {
		running.Go(func() { run(stop) })
	}
	running.Go(func() {
		if err := d.Supervise(stop); err != nil && stop.Err() == nil {
			s.Error(err)
		}
	})
	running.Go(func() {
		if err := p.Run(stop, context.WithoutCancel(stop)); err != nil {
			s.Error(err)
		}
	})
	p.stop = func() { cancel(); running.Wait() }
	s.Cleanup(p.stop)
	return p
}

// shortTimeoutDriver is a driver whose GetCapacity calls time out after a second if they are meant to hang. The others keep
// the long timeout, which they may need on a busy machine.
type shortTimeoutDriver struct {
	capacity.Driver
	hangs func(*csi.GetCapacityRequest) bool
}

func (d shortTimeoutDriver) GetCapacity(ctx context.Context, request *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
	if !d.hangs(request) {
		return d.Driver.GetCapacity(ctx, request)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return d.Driver.GetCapacity(ctx, request)
}

// capacityObjects returns the CSIStorageCapacity objects of a driver in the namespace. Its client has only the rights of the
// capacity feature.
func (s *environment) capacityObjects(driverName, managedBy string) *capacity.Objects {
	s.Helper()
	grantRole(s.T, s.clients.Core, s.ns, serviceAccount(s.ns, "csi"), rbacv1.PolicyRule{
		APIGroups: []string{storagev1.GroupName}, Resources: []string{"csistoragecapacities"},
		Verbs: []string{"list", "watch", "create", "update", "delete"},
	})
	config := controlplane.Shared(s.T).Config()
	config.Wrap(s.requests.record)
	config.Impersonate = rest.ImpersonationConfig{
		UserName: "system:serviceaccount:" + s.ns + ":csi", Groups: []string{"system:serviceaccounts", "system:authenticated"},
	}
	clients, err := cluster.NewClients(config, cluster.ClientConfig{Version: "test", Capacity: cluster.Limits{QPS: -1}})
	if err != nil {
		s.Fatal(err)
	}
	objects, err := capacity.NewObjects(capacity.ObjectsConfig{
		Client: clients.Capacity, DriverName: driverName, ManagedBy: managedBy, Namespace: s.ns,
	})
	if err != nil {
		s.Fatal(err)
	}
	return objects
}

func (s *environment) zone(name string) map[string]string {
	return map[string]string{s.ns + "/zone": name}
}

// published returns the CSIStorageCapacity objects in the namespace, sorted by their description.
func (s *environment) published() []storagev1.CSIStorageCapacity {
	s.Helper()
	list, err := s.clients.Core.StorageV1().CSIStorageCapacities(s.ns).List(s.Context(), metav1.ListOptions{})
	if err != nil {
		s.Fatal(err)
	}
	slices.SortFunc(list.Items, func(a, b storagev1.CSIStorageCapacity) int {
		return strings.Compare(s.describe(a)+a.Name, s.describe(b)+b.Name)
	})
	return list.Items
}

// describe returns the class, topology and capacity of an object without the prefixes of the environment, such as "zone=a 10Gi".
func (s *environment) describe(object storagev1.CSIStorageCapacity) string {
	selector := []string{}
	if object.NodeTopology == nil {
		selector = append(selector, "no nodes")
	} else {
		for _, key := range slices.Sorted(maps.Keys(object.NodeTopology.MatchLabels)) {
			selector = append(selector, strings.TrimPrefix(key, s.ns+"/")+"="+object.NodeTopology.MatchLabels[key])
		}
	}
	line := strings.TrimSpace(strings.TrimPrefix(object.StorageClassName, s.ns) + " " + strings.Join(selector, ",") + " " + object.Capacity.String())
	if object.MaximumVolumeSize != nil {
		line += " at most " + object.MaximumVolumeSize.String()
	}
	return line
}

// waitPublished waits until the namespace has exactly these objects, and checks that three more polls do not change them.
func (s *environment) waitPublished(p *publisher, want ...string) []storagev1.CSIStorageCapacity {
	s.Helper()
	var objects []storagev1.CSIStorageCapacity
	read := func() []string {
		objects = s.published()
		lines := []string{}
		for _, object := range objects {
			lines = append(lines, s.describe(object))
		}
		return lines
	}
	var got []string
	if await.Poll(s.Context(), waitTimeout, func(context.Context) (bool, error) {
		got = read()
		return slices.Equal(got, want), nil
	}) != nil {
		s.Fatalf("objects (-want +got):\n%s", cmp.Diff(want, got))
	}
	before := objects
	p.waitPolls(s, 3)
	if got = read(); !slices.Equal(got, want) {
		s.Errorf("objects after three polls (-want +got):\n%s", cmp.Diff(want, got))
	}
	if diff := cmp.Diff(resourceVersions(before), resourceVersions(objects)); diff != "" {
		s.Errorf("objects changed (-before +after):\n%s", diff)
	}
	return objects
}

// waitPolls waits for n GetCapacity calls for each published object.
func (p *publisher) waitPolls(s *environment, n int) {
	s.Helper()
	calls := len(p.Calls("GetCapacity")) + n*len(s.published())
	if _, err := p.WaitEnded(s.Context(), "GetCapacity", calls); err != nil {
		s.Fatal(err)
	}
}

func resourceVersions(objects []storagev1.CSIStorageCapacity) []string {
	all := []string{}
	for _, object := range objects {
		all = append(all, object.Name+" "+string(object.UID)+" "+object.ResourceVersion)
	}
	return all
}

// countWrites returns the number of successful requests with this verb for CSIStorageCapacity objects.
func (s *environment) countWrites(verb string) int {
	return s.requests.count(func(r request) bool {
		return r.verb == verb && r.code < 300 && strings.Contains(r.path, "/csistoragecapacities") && strings.Contains(r.path, "/"+s.ns+"/")
	})
}

// editResponse changes the driver's GetCapacity responses for a zone, until remove is called.
func (p *publisher) editResponse(s *environment, zone string, change func(*csi.GetCapacityResponse)) (remove func()) {
	return p.Add(memdriver.Rule{Method: "GetCapacity", When: s.forZone(zone), Edit: func(message proto.Message) proto.Message {
		if response, ok := message.(*csi.GetCapacityResponse); ok {
			change(response)
		}
		return message
	}})
}

func (s *environment) forZone(zone string) func(memdriver.Call) bool {
	return func(call memdriver.Call) bool {
		request, ok := call.Request.(*csi.GetCapacityRequest)
		return ok && request.GetAccessibleTopology().GetSegments()[s.ns+"/zone"] == zone
	}
}
