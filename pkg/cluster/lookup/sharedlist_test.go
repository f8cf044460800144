package lookup

import (
	"errors"
	"maps"
	"slices"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodecache"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// laggingCache has not caught up. All of its volumes have one handle.
type laggingCache struct {
	Cache
	pvs         map[string]*corev1.PersistentVolume
	attachments []*storagev1.VolumeAttachment
}

func (*laggingCache) CaughtUp(cluster.Resource) bool                       { return false }
func (*laggingCache) Class(string) *storagev1.StorageClass                 { return nil }
func (c *laggingCache) PV(name string) *corev1.PersistentVolume            { return c.pvs[name] }
func (c *laggingCache) AttachmentsOf(string) []*storagev1.VolumeAttachment { return c.attachments }

func (c *laggingCache) PVsByHandle(string) []*corev1.PersistentVolume {
	return slices.Collect(maps.Values(c.pvs))
}

func (*laggingCache) PVOfClaim(types.UID) *corev1.PersistentVolume { return nil }

func (*laggingCache) PVsOfClaimName(string, types.NamespacedName) []*corev1.PersistentVolume {
	return nil
}

func TestListAfterATakeoverKeepsOnlyWhatTheCacheLacks(t *testing.T) {
	t.Parallel()
	bound := func(name, version string) *corev1.PersistentVolume {
		pv := fixture.PV(name).Driver("d").Handle("h").Phase(corev1.VolumeBound).Obj()
		pv.ResourceVersion = version
		return pv
	}
	r := &Reader{
		Settings: provisioning.Settings{Driver: "d"},
		Client:   fake.NewClientset(bound("same", "1"), bound("changed", "2"), bound("new", "2")),
		Cache: &laggingCache{pvs: map[string]*corev1.PersistentVolume{
			"same": bound("same", "1"), "changed": bound("changed", "1"), "gone": bound("gone", "1"),
		}},
	}
	sought := provisioning.BackingVolume{Handle: "h"}

	sharing, err := r.CurrentSharing(t.Context(), sought)
	var got []string
	for _, v := range sharing {
		got = append(got, v.Name+" "+v.PV.ResourceVersion)
	}
	if want := []string{"changed 2", "new 2", "same 1"}; err != nil || !slices.Equal(got, want) {
		t.Fatalf("the twins are %q, %v; want %q", got, err, want)
	}
	if kept := r.listedPVs.result.Load().index.others.Candidates(sought); len(kept) != 2 {
		t.Errorf("%d PersistentVolumes are kept beside the cache, want 2", len(kept))
	}
}

func TestAttachmentThatReachesTheCacheDuringTheList(t *testing.T) {
	t.Parallel()
	attachment := &storagev1.VolumeAttachment{Name: "a", ResourceVersion: "1"}
	attachment.Spec.Source.PersistentVolumeName = new("pv")
	client, lagging := fake.NewClientset(attachment), &laggingCache{}
	client.PrependReactor("list", "volumeattachments", func(clienttesting.Action) (bool, runtime.Object, error) {
		lagging.attachments = append(lagging.attachments, attachment)
		return false, nil, nil
	})

	err := (&Reader{Client: client, Cache: lagging}).CheckDetachedLive(t.Context(), fixture.PV("pv").Obj())
	if _, attached := errors.AsType[*AttachedError](err); !attached {
		t.Errorf("error %v, want that the volume is attached", err)
	}
}

func TestListsAfterATakeoverSkipOtherNodes(t *testing.T) {
	t.Parallel()
	on := func(node string) *csi.Topology { return &csi.Topology{Segments: map[string]string{"node": node}} }
	bound := func(node string) *corev1.PersistentVolume {
		pv := fixture.PV(node).ProvisionedBy("d").Handle("h").Class("").BoundTo(fixture.Claim("data").Obj()).Phase(corev1.VolumeBound).Obj()
		pv.Finalizers, pv.Spec.NodeAffinity = []string{wellknown.FinalizerPV}, topology.Affinity([]*csi.Topology{on(node)})
		return pv
	}
	r := &Reader{
		Settings: provisioning.Settings{Driver: "d", VolumeNameUUIDLength: -1}, Node: "here", NodeTopology: on("here"),
		Client: fake.NewClientset(bound("here"), bound("there")),
	}
	scope := nodecache.NewScope(r.Instance())
	scope.Attach(nodecache.Caches{IsOwn: r.Settings.OursPV})
	r.Cache, r.Scope = &laggingCache{}, scope

	list, err := r.listPVs(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if kept := list.others.Candidates(provisioning.BackingVolume{Handle: "h"}); len(kept) != 1 || kept[0].Name != "here" {
		t.Errorf("%d PVs are copied, want only the local one", len(kept))
	}
	if names, err := r.NamesakeNames(t.Context(), fixture.Claim("data").Obj()); err != nil || !slices.Equal(names, []string{"here"}) {
		t.Errorf("the namesakes are %q, %v; want only the local one", names, err)
	}
}
