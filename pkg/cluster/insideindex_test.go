package cluster

import (
	"fmt"
	goruntime "runtime"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/cache"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func uuidOf(n int) string { return fmt.Sprintf("01234567-89ab-cdef-0123-%012d", n) }

// nfsVolume returns the nth Bound volume in a share.
func nfsVolume(n int, share string, subDirOf func(pvName string, n int) string) *corev1.PersistentVolume {
	name := "pvc-" + uuidOf(n)
	subDir := subDirOf(name, n)
	pv := fixture.PV(name).ProvisionedBy(testDriver).Phase(corev1.VolumeBound).Handle("nas#" + share + "#" + subDir + "##").Obj()
	pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "ns", Name: fmt.Sprint("data-", n), UID: types.UID(uuidOf(n))}
	pv.Spec.CSI.VolumeAttributes = map[string]string{"server": "nas", "share": share, "subdir": subDir}
	return pv
}

func ownName(pvName string, _ int) string { return pvName }

func TestEachStoredFormIsFoundInsideAVolume(t *testing.T) {
	t.Parallel()
	const parent = "export/k8s"
	released := nfsVolume(2, parent, ownName)
	released.Status.Phase = corev1.VolumeReleased
	named := "backup-" + uuidOf(9)
	static := func(name string, phase corev1.PersistentVolumePhase) runtime.Object {
		return fixture.PV(name).Driver(testDriver).Phase(phase).Handle("group#account#" + named).BoundTo(fixture.Claim(name).UID("u").Obj()).Obj()
	}
	i, _ := running(t, InformersConfig{},
		nfsVolume(1, parent, ownName), released, nfsVolume(3, "export/k8s2", ownName),
		nfsVolume(4, "export", func(string, int) string { return named }),
		fixture.PV("nfs-same").NFS("nas", "/"+parent).Obj(), fixture.PV("nfs-named").NFS("nas", "/"+named+"/a").Obj(),
		static("static-bound", corev1.VolumeBound), static("static-released", corev1.VolumeReleased))

	for key, want := range map[string][]string{
		parent + "/": {"nfs-same", "pvc-" + uuidOf(1), "pvc-" + uuidOf(2)},
		uuidOf(9):    {"nfs-named", "static-bound", "static-released"},
		uuidOf(1):    nil,
	} {
		var got []string
		for pv := range i.PVsInside([]string{key}) {
			got = append(got, pv.Name)
		}
		if !slices.Equal(got, want) {
			t.Errorf("inside %s: got %v, want %v", key, got, want)
		}
	}
}

// BenchmarkInsideIndex reports the memory of the index for 50,000 volumes, and the time of the lookup
// that a deletion makes.
func BenchmarkInsideIndex(b *testing.B) {
	volumes := 50_000
	if testing.Short() {
		volumes = 500
	}
	byNamespace := func(pvName string, n int) string { return fmt.Sprintf("team-%d/%s", n%500, pvName) }
	for _, tc := range []struct {
		name, share string
		subDirOf    func(string, int) string
	}{
		{"default", "export", ownName},
		{"namespaces", "srv/nfs", byNamespace},
		{"deep", "mnt/tank/k8s/prod/volumes", byNamespace},
		{"two-depths", "srv/nfs", func(pvName string, n int) string { return []string{"", "k8s/"}[n%2] + pvName }},
		{"own-parent", "srv/nfs", func(pvName string, _ int) string { return pvName + "/data" }},
	} {
		b.Run("layout="+tc.name, func(b *testing.B) {
			i, err := NewInformers(InformersConfig{Client: fake.NewClientset(), Driver: testDriver})
			if err != nil {
				b.Fatal(err)
			}
			var stored []any
			for n := range volumes {
				compact, _ := i.pvs.trim(nfsVolume(n, tc.share, tc.subDirOf))
				stored = append(stored, compact)
				_ = i.pvs.GetStore().Add(compact)
			}
			bytes := heapOfStore(stored, cache.Indexers{pvsByEnclosure: enclosureBuckets}) - heapOfStore(stored, cache.Indexers{})

			var keys [][]string
			for _, obj := range stored {
				pv := asPV(obj)
				keys = append(keys, directory.OfPV(pv).KeysOfVolume(pv.Name, pv.Spec.CSI.VolumeHandle))
			}
			for n := 0; b.Loop(); n++ {
				for pv := range i.PVsInside(keys[n%volumes]) {
					b.Fatalf("%s is inside another volume", pv.Name)
				}
			}
			b.ReportMetric(float64(bytes)/(1<<20), "index-MiB")
		})
	}
}

// heapOfStore returns the bytes that a store of the objects needs beyond the objects themselves.
func heapOfStore(objects []any, indexes cache.Indexers) int64 {
	var before, after goruntime.MemStats
	goruntime.GC()
	goruntime.ReadMemStats(&before)
	store := cache.NewIndexer(cache.MetaNamespaceKeyFunc, indexes)
	for _, obj := range objects {
		_ = store.Add(obj)
	}
	goruntime.GC()
	goruntime.ReadMemStats(&after)
	goruntime.KeepAlive(store)
	return int64(after.HeapAlloc) - int64(before.HeapAlloc)
}
