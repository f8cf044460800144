package app

import (
	"context"
	"errors"
	"net/http"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/rest"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodedeployment"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/capacity"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/caches"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// inEachMode runs a test in simulated time, without a delete delay.
func inEachMode(t *testing.T, test func(*testing.T, *simulation)) {
	t.Helper()
	for _, mode := range []string{"central", "elected", "node"} {
		t.Run(mode, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newSimulation(t, inMode(mode).without("--delete-delay"))) })
		})
	}
}

// releasedPV returns a PV whose volume is due for deletion. Its name is also its handle.
func (m *simulation) releasedPV(name, zoneName string) *corev1.PersistentVolume {
	pv := fixture.PV(name).UID(name).Handle(name).ProvisionedBy(m.setup.driverName()).Phase(corev1.VolumeReleased).Obj()
	pv.Spec.NodeAffinity = topology.Affinity([]*csi.Topology{zone(zoneName)})
	return pv
}

// checkOnlyUnusedIsErased releases the PVs vol-used and vol-unused. It first lets the caches catch
// up, because until then the sidecar asks the API server, which would hide a gap in them.
func (m *simulation) checkOnlyUnusedIsErased() {
	m.t.Helper()
	m.run()
	time.Sleep(5 * time.Minute)
	m.add(m.releasedPV("vol-used", ownZone), m.releasedPV("vol-unused", ownZone))
	time.Sleep(5 * time.Minute)
	if diff := cmp.Diff([]string{"vol-unused"}, m.erasedVolumes()); diff != "" {
		m.t.Errorf("erased volumes (-want +got):\n%s", diff)
	}
}

func TestBoundInTreePVProtectsItsDisk(t *testing.T) {
	inEachMode(t, func(_ *testing.T, m *simulation) {
		claim := fixture.Claim("in-tree").UID("in-tree").Bound("in-tree").Obj()
		pv := fixture.PV("in-tree").UID("in-tree-pv").BoundTo(claim).Phase(corev1.VolumeBound).Obj()
		pv.Spec.PersistentVolumeSource = corev1.PersistentVolumeSource{
			AWSElasticBlockStore: &corev1.AWSElasticBlockStoreVolumeSource{VolumeID: "vol-used"},
		}
		m.add(claim, pv)
		m.checkOnlyUnusedIsErased()
	})
}

func TestAttachedVolumeIsNotErased(t *testing.T) {
	inEachMode(t, func(_ *testing.T, m *simulation) {
		m.add(fixture.Attachment("attachment", m.setup.driverName(), "vol-used", values["NODE_NAME"]))
		m.checkOnlyUnusedIsErased()
	})
}

// addRemainsOfNode adds the objects of the deleted node "lost".
func (m *simulation) addRemainsOfNode() {
	driver := m.setup.driverName()
	inTree := m.releasedPV("lost-in-tree", "lost")
	inTree.Annotations[wellknown.AnnProvisionedBy] = inTreePlugin
	inTree.Spec.PersistentVolumeSource = corev1.PersistentVolumeSource{
		AWSElasticBlockStore: &corev1.AWSElasticBlockStoreVolumeSource{VolumeID: "vol-lost"},
	}
	m.add(
		m.releasedPV("lost", "lost"),
		inTree,
		&coordinationv1.Lease{
			Namespace: values["--leader-election-namespace"],
			Name:      "lost",
			Labels:    map[string]string{wellknown.LabelOperationsOf: driver, wellknown.LabelOperationsNode: "lost"}},
		&storagev1.CSIStorageCapacity{
			Namespace: values["NAMESPACE"],
			Name:      "lost",
			Labels:    map[string]string{wellknown.LabelDriverName: driver, wellknown.LabelManagedBy: capacity.ManagedBy("lost")}},
	)
}

func TestNodeCleanupRemovesWhatANodeHasLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newSimulation(t, inMode("node with capacity"))
		m.addRemainsOfNode()
		m.run()
		checkRemains := func(moment string, want map[string]bool) {
			got := map[string]bool{
				"PV":         m.has("persistentvolumes", "lost"),
				"in-tree PV": m.has("persistentvolumes", "lost-in-tree"),
				"Lease":      m.has("leases", "lost"),
				"capacity":   m.has("csistoragecapacities", "lost"),
			}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("remains %s (-want +got):\n%s", moment, diff)
			}
		}

		delay, err := time.ParseDuration(values["--delete-delay"])
		requireNoError(t, err)
		time.Sleep(delay - time.Minute)
		checkRemains("during --delete-delay", map[string]bool{"PV": true, "in-tree PV": true, "Lease": false, "capacity": false})

		time.Sleep(10 * time.Minute)
		checkRemains("after --delete-delay", map[string]bool{"PV": false, "in-tree PV": false, "Lease": false, "capacity": false})

		if !m.has("leases", "ebs-csi-aws-com-cleanup") {
			t.Error("the cleanup doesn't use its own Lease")
		}
		sources := sets.New[string]()
		for _, object := range m.api.Objects("events") {
			if event := object.(*corev1.Event); event.InvolvedObject.Name == "lost" {
				sources.Insert(event.Source.Component)
			}
		}
		if diff := cmp.Diff([]string{wellknown.EventComponent}, sets.List(sources)); diff != "" {
			t.Errorf("sources of the events on the PV (-want +got):\n%s", diff)
		}
	})
}

func TestDelaysAreCountedByTheClockOfTheAPIServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newSimulation(t, inMode("node with capacity"))
		m.clockSkew = 24 * time.Hour
		names := map[string]string{"of-the-deleter": ownZone, "of-the-node-cleanup": "lost"}
		for name, zoneName := range names {
			pv := m.releasedPV(name, zoneName)
			pv.Status.LastPhaseTransitionTime = new(metav1.NewTime(time.Now().Add(-m.clockSkew)))
			m.add(pv)
		}
		m.run()

		delay, err := time.ParseDuration(values["--delete-delay"])
		requireNoError(t, err)
		time.Sleep(delay - time.Minute)
		for name := range names {
			if !m.has("persistentvolumes", name) {
				t.Errorf("the PV %s was deleted during --delete-delay", name)
			}
		}

		time.Sleep(10 * time.Minute)
		for name := range names {
			if m.has("persistentvolumes", name) {
				t.Errorf("the PV %s stays after --delete-delay", name)
			}
		}
	})
}

// connect takes the first steps of wire, and calls prepare before anything uses the clients.
func (m *simulation) connect(prepare func(*sidecar)) (*builder, *caches.Caches) {
	m.t.Helper()
	group, _ := process.NewGroup(m.ctx)
	m.t.Cleanup(func() {
		m.signal()
		_ = group.Wait()
	})
	s, err := newSidecar(m.ctx, m.setup.options(m.t).internal(), group)
	requireNoError(m.t, err)
	prepare(s)

	d, err := s.connectDriver(m.ctx)
	requireNoError(m.t, err)
	c, err := caches.ForSidecar(m.ctx, s.options, s.clients, d.Identity())
	requireNoError(m.t, err)
	return newBuilder(m.ctx, s, d, c), c
}

type transportFunc func(*http.Request) (*http.Response, error)

func (f transportFunc) RoundTrip(request *http.Request) (*http.Response, error) { return f(request) }

// These parts keep their clients in closures, so only their requests show whose rate limit they use.
func TestBackgroundWorkUsesItsOwnClients(t *testing.T) {
	want := map[string][]string{
		"Caches":     {"persistentvolumeclaims", "persistentvolumes", "storageclasses", "volumeattachments"},
		"Grants":     {"referencegrants"},
		"Core":       {"csinodes", "discovery"},
		"Metadata":   {"nodes", "pods", "replicasets"},
		"Capacity":   {"csistoragecapacities"},
		"Background": {"leases", "nodes", "persistentvolumeclaims", "persistentvolumes"},
		"Lease":      {"leases"},
	}

	var mu sync.Mutex
	resources := map[string]sets.Set[string]{}
	synctest.Test(t, func(t *testing.T) {
		m := newSimulation(t, inMode("node with capacity").without("--delete-delay"))
		m.addRemainsOfNode()
		as := func(client string) transportFunc {
			return func(raw *http.Request) (*http.Response, error) {
				request, _ := fakeapi.Parse(&http.Request{Method: raw.Method, URL: raw.URL})
				mu.Lock()
				resources[client] = resources[client].Union(sets.New(request.Resource.Resource + when(request.Verb == "discover", "discovery")))
				mu.Unlock()
				return m.RoundTrip(raw)
			}
		}
		b, c := m.connect(func(s *sidecar) {
			for field, client := range reflect.ValueOf(s.clients).Elem().Fields() {
				named, err := s.options.Clients(&rest.Config{Host: "http://simulation.invalid", Transport: as(field.Name)})
				requireNoError(t, err)
				client.Set(reflect.ValueOf(named).Elem().FieldByIndex(field.Index))
			}
		})

		publisher, err := b.capacity(m.ctx, c.Topology)
		requireNoError(t, err)
		ownership, err := b.ownership(m.ctx, nil)
		requireNoError(t, err)
		ownership.(*nodedeployment.Ownership).Peers.Ready() // The first question starts their watch.
		requireNoError(t, b.addNodeCleanup())
		requireNoError(t, b.syncCaches(m.ctx))
		b.runAsLeader(m.ctx, nil, controllers{publisher})
		time.Sleep(15 * time.Minute)
	})

	got := map[string][]string{}
	for client, names := range resources {
		got[client] = sets.List(names)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("resources by client (-want +got):\n%s", diff)
	}
}

func TestStreamingListsCanBeTurnedOff(t *testing.T) {
	// A central sidecar starts with a plain list of the resources that grow with the number of volumes.
	for mode, byDefault := range map[string][]string{
		"central with capacity": {"csinodes", "csistoragecapacities", "nodes", "referencegrants", "storageclasses"},
		"node with capacity": {
			"csinodes", "csistoragecapacities", "persistentvolumeclaims", "persistentvolumes", "referencegrants", "storageclasses",
			"volumeattachments",
		},
	} {
		for value, want := range map[string][]string{"false": {}, "0": {}, "": byDefault, "true": byDefault, "invalid": byDefault} {
			synctest.Test(t, func(t *testing.T) {
				m := newSimulation(t, inMode(mode).with("KUBE_FEATURE_WatchListClient", value))
				// A node watches CSINodes only once it has to compete for a PVC.
				driver := m.setup.driverName()
				m.add(fixture.Class("immediate").Provisioner(driver).Obj(), fixture.Claim("data").UID("data").Class("immediate").For(driver).Obj())
				m.run()
				synctest.Sleep(time.Second)

				m.mu.Lock()
				defer m.mu.Unlock()
				if diff := cmp.Diff(want, sets.List(sets.New(m.streamed...))); diff != "" {
					t.Errorf("streaming lists of %s, with the value %q (-want +got):\n%s", mode, value, diff)
				}
			})
		}
	}
}

func TestNodeCleanupContendsAgainAfterAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newSimulation(t, inMode("node"))
		b, _ := m.connect(func(*sidecar) {})
		terms := 0
		runWhileLeading(m.ctx, b.cleanupLease(), func(_, _ context.Context) error {
			if terms++; terms == 2 {
				m.signal()
			}
			return errors.New("a sweeper has failed")
		})
		if terms != 2 {
			t.Errorf("it has led %d times, want 2", terms)
		}
	})
}

func TestWorkMayFinishWithinTheDrainTimeout(t *testing.T) {
	inEachMode(t, func(t *testing.T, m *simulation) {
		b, _ := m.connect(func(*sidecar) {})
		leader, err := b.prepareElection(m.ctx)
		requireNoError(t, err)
		requireNoError(t, b.syncCaches(m.ctx))

		drained := make(chan time.Duration, 1)
		b.runAsLeader(m.ctx, leader, controllers{runs(func(stop, work context.Context) error {
			<-stop.Done()
			stopped := time.Now()
			<-work.Done()
			drained <- time.Since(stopped)
			return nil
		})})
		time.Sleep(time.Minute)
		m.signal()
		requireNoError(t, b.group.Wait())

		if got, want := (<-drained).String(), values["--shutdown-drain-timeout"]; got != want {
			t.Errorf("the work ends after %s, want %s", got, want)
		}
	})
}

func TestGateIsShutWhileACacheIsAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, _ := newSimulation(t, inMode("central")).connect(func(*sidecar) {})
		if !open(b.gate) {
			t.Fatal("it is shut from the start")
		}
		(&inspector{t: t}).at(b.informers, "pvs.distrusted").Addr().Interface().(*atomic.Bool).Store(true)
		if open(b.gate) {
			t.Error("it is open")
		}
	})
}

func TestCacheThatStaysAheadEndsTheProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newSimulation(t, inMode("central"))
		b, _ := m.connect(func(*sidecar) {})
		requireNoError(t, b.syncCaches(m.ctx))

		errAhead := errors.New("etcd was restored")
		(&inspector{t: t}).at(b.informers, "ahead").Interface().(chan error) <- errAhead
		time.Sleep(time.Second)
		m.signal()
		if err := b.group.Wait(); !errors.Is(err, errAhead) {
			t.Errorf("the process ends with %v, want %v", err, errAhead)
		}
	})
}

func TestLeaseIsReadBeforeTheCachesHaveSynced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newSimulation(t, inMode("elected"))
		b, _ := m.connect(func(*sidecar) {})
		_, err := b.prepareElection(m.ctx)
		requireNoError(t, err)
		synctest.Wait()

		if !slices.Contains(m.requested(), "get leases") {
			t.Errorf("the requests are %q", m.requested())
		}
	})
}

func TestProvisionerLearnsThatACallWouldNotBeSent(t *testing.T) {
	for name, happen := range map[string]func(*simulation){
		"the driver is away": func(m *simulation) { m.server.Stop() },
		"the Lease is lost":  func(m *simulation) { m.isDown.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newSimulation(t, inMode("elected"))
				b, _ := m.connect(func(*sidecar) {})
				leader, err := b.newLeader()
				requireNoError(t, err)
				b.runAsLeader(m.ctx, leader, controllers{runs(func(stop, _ context.Context) error { <-stop.Done(); return nil })})
				time.Sleep(time.Second)
				requireNoError(t, b.mayCall())

				happen(m)
				time.Sleep(time.Minute)
				if b.mayCall() == nil {
					t.Error("it may still call the driver")
				}
			})
		})
	}
}
