package caches

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodecache"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const (
	ownDriver, otherDriver = "own.test", "other.test"
	namespace              = "ns"
)

// world is a fake cluster in a bubble of synctest. It has the classes plain, delays and rebinds.
type world struct {
	t        *testing.T
	settings provisioning.Settings
	client   *fake.Clientset
	claims   *served[*corev1.PersistentVolumeClaim]
	pvs      *served[*corev1.PersistentVolume]
	classes  *served[*storagev1.StorageClass]
}

func newWorld(t *testing.T, streams bool) *world {
	client := fake.NewClientset()
	w := &world{
		t: t, client: client,
		settings: provisioning.Settings{Driver: ownDriver, VolumeNamePrefix: "pvc", VolumeNameUUIDLength: -1},
		claims:   serve(client, "persistentvolumeclaims", &corev1.PersistentVolumeClaim{}, &corev1.PersistentVolumeClaimList{}, streams),
		pvs:      serve(client, "persistentvolumes", &corev1.PersistentVolume{}, &corev1.PersistentVolumeList{}, streams),
		classes:  serve(client, "storageclasses", &storagev1.StorageClass{}, &storagev1.StorageClassList{}, streams),
	}
	w.classes.put(class("plain").Obj())
	w.classes.put(class("delays").Annotation(wellknown.AnnDeleteDelay, "24h").Obj())
	w.classes.put(class("rebinds").Annotation(wellknown.AnnDeleteDelay, "24h").Annotation(wellknown.AnnRebind, "always").Obj())
	return w
}

func class(name string) *fixture.ClassBuilder { return fixture.Class(name).Provisioner(ownDriver) }

// boundClaim returns the PVC of the PV with the same name.
func boundClaim(name, node string) *fixture.ClaimBuilder {
	return fixture.Claim(name).Namespace(namespace).UID("uid-" + name).Class("plain").For(ownDriver).SelectedNode(node).Bound(name)
}

// boundPV returns a PV that is simply in use. An empty node means that all nodes reach it.
func boundPV(name, node string, changes ...func(*corev1.PersistentVolume)) *corev1.PersistentVolume {
	pv := fixture.PV(name).UID("uid-of-pv-" + name).Driver(ownDriver).ProvisionedBy(ownDriver).Handle(name).Class("plain").
		Policy(corev1.PersistentVolumeReclaimDelete).BoundTo(boundClaim(name, node).Obj()).Phase(corev1.VolumeBound).Obj()
	pv.Finalizers = []string{wellknown.FinalizerPV}
	if node != "" {
		pv.Spec.NodeAffinity = topology.Affinity([]*csi.Topology{topologyOf(node)})
	}
	for _, change := range changes {
		change(pv)
	}
	return pv
}

func topologyOf(node string) *csi.Topology {
	return &csi.Topology{Segments: map[string]string{"node": node}}
}

// nodeTopologies knows that each node has the segment of its name.
type nodeTopologies struct{ lookup.Topologies }

func (nodeTopologies) Reaches(_ context.Context, node string, affinity *corev1.VolumeNodeAffinity) (bool, error) {
	return topology.Accessible(affinity, topologyOf(node))
}

// view is what the instance of a node sees.
type view struct {
	*lookup.Reader
	informers *cluster.Informers
}

// start runs the caches of a node, and returns when they have synced.
func (w *world) start(node string, filtered bool) view {
	var scope *nodecache.Scope
	if filtered {
		scope = nodecache.NewScope(provisioning.Instance{Settings: w.settings, Node: node, Topology: topologyOf(node)})
	}
	return w.startWith(node, cluster.InformersConfig{}, scope)
}

func (w *world) startWith(node string, cfg cluster.InformersConfig, scope *nodecache.Scope) view {
	cfg.Client, cfg.Driver, cfg.Scope = w.client, ownDriver, scope
	informers, err := cluster.NewInformers(cfg)
	if err != nil {
		w.t.Fatal(err)
	}

	ctx := klog.NewContext(w.t.Context(), klog.Logger{})
	var running sync.WaitGroup
	running.Go(func() { informers.Run(ctx) })
	w.t.Cleanup(func() {
		running.Wait()
		settle() // A reflector may still be in its backoff.
	})
	if err := informers.WaitForSync(ctx); err != nil {
		w.t.Fatal(err)
	}
	synctest.Wait()
	return view{informers: informers, Reader: &lookup.Reader{
		Client: w.client, Cache: informers, Scope: scope, Settings: w.settings, Topologies: nodeTopologies{}, Node: node, NodeTopology: topologyOf(node),
	}}
}

// settle returns when the caches have followed all changes, even after the longest backoff.
func settle() {
	synctest.Sleep(2 * time.Minute)
}

// withBothLists runs a test with paged lists, and with streaming ones.
func withBothLists(t *testing.T, test func(t *testing.T, w *world)) {
	for name, streams := range map[string]bool{"paged": false, "streaming": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { test(t, newWorld(t, streams)) })
		})
	}
}
