package cluster

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"unsafe"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/cache"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// formDice draws the objects of the property test.
type formDice struct{ *rand.Rand }

func (d formDice) oneOf[T any](choices ...T) T { return choices[d.IntN(len(choices))] }

// bytes returns any bytes. The lengths are those at which a packed field changes its encoding.
func (d formDice) bytes() string {
	data := make([]byte, d.oneOf(0, 1, 2, 3, 4, 36, 63, 64, 65, 127, 128, 300, 9000))
	alphabet := d.oneOf(2, 256) // With two letters, fields often occur in each other.
	for i := range data {
		data[i] = byte(d.IntN(alphabet))
	}
	return string(data)
}

func (d formDice) uid() types.UID {
	return types.UID(fmt.Sprintf("%08x-89ab-4def-8123-%012x", d.Uint32(), d.Uint32()))
}

func (d formDice) name() string {
	return strings.Repeat(d.oneOf("a", "b-", "data"), 1+d.IntN(40)) + "0"
}

func (d formDice) time() metav1.Time {
	return d.oneOf(metav1.Time{}, metav1.Unix(0, 0), metav1.Unix(d.Int64N(1<<33), 0))
}

func (d formDice) meta(namespace, name string) metav1.ObjectMeta {
	number := fmt.Sprint(d.Uint64() >> d.IntN(64))
	return metav1.ObjectMeta{
		Namespace:       namespace,
		Name:            name,
		UID:             d.uid(),
		ResourceVersion: d.oneOf(number, number, "", "0", "007", "+7", "18446744073709551616", "opaque"),
	}
}

// storageOfScheme is what a driver puts into the PV of a volume in some directory.
type storageOfScheme struct {
	family     directory.Family
	handle     string
	attributes map[string]string
	annotation string
}

// everyNamingScheme returns a volume in dir for each way in which package directory finds one.
func everyNamingScheme(dir string) map[string]storageOfScheme {
	type attributes = map[string]string
	return map[string]storageOfScheme{
		"NFS":              {directory.FileServer, "nas#e#" + dir + "##", attributes{"server": "nas", "share": "/e", "subdir": dir}, ""},
		"NFS with slashes": {directory.FileServer, "nas#e#" + dir + "##", attributes{"server": "nas", "subDir": "/" + dir + "/"}, ""},
		"NFS, two match":   {directory.FileServer, "nas#e#" + dir + "##", attributes{"server": "nas", "share": dir, "subdir": dir}, ""},
		"NFS, only share":  {directory.FileServer, "by-hand", attributes{"server": "nas", "share": "/e/" + dir}, ""},
		"NFS, whole share": {directory.FileServer, "nas#e#/#pv", attributes{"server": "nas", "share": dir, "subDir": "/"}, ""},
		"SMB":              {directory.FileServer, "nas/e#" + dir + "#pv#", attributes{"source": "//nas/e", "subDir": dir}, ""},
		"Azure Files":      {directory.Azure, "group#account#" + dir + "##pv", attributes{"shareName": "${pvc.metadata.name}"}, ""},
		"Azure Blob":       {directory.Azure, "group#account#" + dir + "##pv", attributes{"containerName": dir}, ""},
		"EFS":              {directory.AccessPoint, "fs-1::fsap-1", nil, "fs-1:/" + dir},
		"CubeFS":           {directory.NamedVolume, "pv", attributes{"masterAddr": "m:1", "volName": dir}, ""},
		"SeaweedFS":        {directory.Filer, "/" + dir, attributes{"path": "/" + dir}, ""},
		"below a parent":   {directory.Filer, "/p/" + dir, attributes{"parentDir": "/p"}, ""},
		"CephFS by hand":   {directory.Other, "by-hand", attributes{"rootPath": "/volumes/" + dir}, ""},
		"a disk":           {0, "vol-" + dir, attributes{"type": "ssd"}, ""},
	}
}

// boundPV draws a PV of this driver that is in use.
func (d formDice) boundPV(t *testing.T, scheme string) *corev1.PersistentVolume {
	t.Helper()
	storage := everyNamingScheme(d.name())[scheme]
	claimUID := d.uid()
	name := d.oneOf("pvc-"+string(claimUID), d.name())
	if storage.family == directory.Other {
		name = d.name()
	}

	pv := fullPV(testDriver)
	meta := d.meta("", name)
	meta.Annotations = pv.Annotations
	meta.Finalizers = pv.Finalizers
	meta.CreationTimestamp = d.time()
	pv.ObjectMeta = meta
	pv.Annotations[wellknown.AnnDirectory] = storage.annotation
	pv.Spec.ClaimRef = claimRef(d.oneOf(d.name(), d.bytes()), d.oneOf(d.name(), d.bytes()), string(claimUID))
	pv.Annotations[wellknown.AnnDeletionSecretNamespace] = d.oneOf("", "fixed", pv.Spec.ClaimRef.Namespace)
	pv.Annotations[wellknown.AnnDeletionSecretName] = d.oneOf("", d.bytes(), "of-"+pv.Spec.ClaimRef.Name)
	pv.Annotations[wellknown.AnnTemporary] = d.oneOf("", string(claimUID))
	pv.Annotations = d.oneOf(pv.Annotations, pv.Annotations, map[string]string{wellknown.AnnDirectory: storage.annotation})
	pv.Spec.CSI.VolumeHandle = storage.handle
	pv.Spec.CSI.VolumeAttributes = storage.attributes
	if family := directory.OfPV(pv).Family; family != storage.family {
		t.Fatalf("the PV for %s has the family %d, want %d", scheme, family, storage.family)
	}

	pv.Spec.CSI.VolumeHandle = d.oneOf(storage.handle, storage.handle+d.bytes(), d.bytes())
	pv.Spec.NodeAffinity.Required.NodeSelectorTerms[0].MatchExpressions[0].Values[0] = d.name()
	pv.Spec.NodeAffinity = d.oneOf(pv.Spec.NodeAffinity, nil, &corev1.VolumeNodeAffinity{})
	pv.Status.LastPhaseTransitionTime = nil
	if boundAt := d.time(); !boundAt.IsZero() {
		pv.Status.LastPhaseTransitionTime = &boundAt
	}
	return pv
}

// foreignPV draws a PV of another driver, with only the fields that the cache keeps.
func (d formDice) foreignPV() *corev1.PersistentVolume {
	pv := &corev1.PersistentVolume{ObjectMeta: d.meta("", d.name())}
	pv.Status.Phase = d.oneOf(corev1.VolumeBound, corev1.VolumeReleased, "")
	pv.Spec.ClaimRef = d.oneOf(nil, claimRef(d.bytes(), d.name(), d.bytes()))
	pv.Spec.CSI = d.oneOf(nil, &corev1.CSIPersistentVolumeSource{Driver: d.name()})
	return pv
}

func (d formDice) staticNFSPV() *corev1.PersistentVolume {
	pv := d.foreignPV()
	pv.Spec.CSI = nil
	pv.Spec.NFS = &corev1.NFSVolumeSource{Server: d.bytes(), Path: d.oneOf("/", "/"+d.name()+"/"+d.name())}
	pv.Spec.PersistentVolumeReclaimPolicy = d.oneOf(corev1.PersistentVolumeReclaimRetain, corev1.PersistentVolumeReclaimDelete)
	return pv
}

// shortClaim draws a Bound claim, with only the fields that the cache keeps.
func (d formDice) shortClaim() *corev1.PersistentVolumeClaim {
	full := fullClaim(d.oneOf(testDriver, "other.test"))
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: d.meta(d.name(), d.name())}
	claim.Annotations = map[string]string{wellknown.AnnStorageProvisioner: full.Annotations[wellknown.AnnStorageProvisioner]}
	claim.DeletionTimestamp = d.oneOf(nil, full.DeletionTimestamp)
	claim.Finalizers = d.oneOf(nil, []string{wellknown.FinalizerCloneSource})
	claim.Spec.VolumeName = d.oneOf("pvc-"+string(claim.UID), d.name())
	claim.Spec.StorageClassName = d.oneOf(nil, new(""), new(d.name()))
	claim.Spec.Resources.Requests = full.Spec.Resources.Requests
	claim.Status.Phase = corev1.ClaimBound

	full.Spec.DataSource.Name = d.name()
	full.Spec.DataSourceRef.Name = d.oneOf(full.Spec.DataSource.Name, d.name())
	claim.Spec.DataSource = d.oneOf(nil, full.Spec.DataSource, &corev1.TypedLocalObjectReference{Kind: wellknown.KindClaim, Name: d.name()})
	claim.Spec.DataSourceRef = d.oneOf(nil, full.Spec.DataSourceRef, &corev1.TypedObjectReference{Kind: d.name(), Name: d.bytes()})
	return claim
}

// attachment draws a VolumeAttachment with only the fields that the cache keeps.
func (d formDice) attachment() *storagev1.VolumeAttachment {
	attachment := &storagev1.VolumeAttachment{ObjectMeta: d.meta("", d.name())}
	attachment.DeletionTimestamp = d.oneOf(nil, new(metav1.Unix(1, 0)))
	attachment.Spec.Attacher = d.name()
	attachment.Spec.NodeName = d.name()
	attachment.Spec.Source.PersistentVolumeName = d.oneOf(nil, new(d.name()))
	return attachment
}

// storedForm describes a compact form for the property test.
type storedForm struct {
	example compactForm
	// draw returns an object, and what the cache must give back for it.
	draw    func(formDice) (object, want runtime.Object)
	trim    cache.TransformFunc
	convert func(any) runtime.Object
}

func unchanged[T runtime.Object](draw func(formDice) T) func(formDice) (object, want runtime.Object) {
	return func(d formDice) (object, want runtime.Object) {
		object = draw(d)
		return object, object.DeepCopyObject()
	}
}

func everyStoredForm(t *testing.T) map[string]storedForm {
	t.Helper()
	trim := newTrimmer(testDriver, "")
	toPV := func(obj any) runtime.Object { return asPV(obj) }
	forms := map[string]storedForm{
		"foreign PV":    {&foreignPV{}, unchanged(formDice.foreignPV), trim.pv, toPV},
		"static NFS PV": {&staticNFSPV{}, unchanged(formDice.staticNFSPV), trim.pv, toPV},
		"claim":         {&shortClaim{}, unchanged(formDice.shortClaim), trim.claim, func(obj any) runtime.Object { return asClaim(obj) }},
		"attachment":    {&shortAttachment{}, unchanged(formDice.attachment), trimAttachment, func(obj any) runtime.Object { return asAttachment(obj) }},
	}
	for scheme := range everyNamingScheme("") {
		forms["bound PV, "+scheme] = storedForm{&boundPV{}, func(d formDice) (object, want runtime.Object) {
			pv := d.boundPV(t, scheme)
			return pv, trimmedPV(pv.DeepCopy())
		}, trim.pv, toPV}
	}
	return forms
}

func TestStoredFormsGiveBackTheTrimmedObject(t *testing.T) {
	t.Parallel()
	forms := everyStoredForm(t)
	for seed, name := range slices.Sorted(maps.Keys(forms)) {
		form := forms[name]
		dice := formDice{rand.New(rand.NewPCG(1, uint64(seed)))}
		var want, got []runtime.Object
		for range 100 {
			object, wanted := form.draw(dice)
			stored := mustTrim(t, form.trim, object.DeepCopyObject())
			if reflect.TypeOf(stored) != reflect.TypeOf(form.example) {
				t.Fatalf("%s is stored as %T", name, stored)
			}
			if again := mustTrim(t, form.trim, object); !reflect.DeepEqual(stored, again) {
				t.Fatalf("%s: a new list wouldn't reuse the entry of %v", name, wanted)
			}
			assertIndexedLike(t, stored, wanted)
			want = append(want, wanted)
			got = append(got, form.convert(stored))
		}

		// The objects are compared only now, because a later conversion might change what they share.
		for i := range want {
			if diff := cmp.Diff(want[i], got[i], cmpopts.EquateEmpty()); diff != "" {
				t.Fatalf("%s, object %d (-want +got):\n%s", name, i, diff)
			}
		}
	}
}

// assertIndexedLike checks what the informer and the indexes read from a form without converting it.
func assertIndexedLike(t *testing.T, stored any, object runtime.Object) {
	t.Helper()
	read := func(obj any) map[string]any {
		key, _ := cache.MetaNamespaceKeyFunc(obj)
		meta := obj.(metav1.ObjectMetaAccessor).GetObjectMeta()
		values := map[string]any{"key": key, "UID": meta.GetUID(), "identity": identity(obj), "version": meta.GetResourceVersion()}
		if _, isOwnPV := stored.(*boundPV); isOwnPV {
			values["handle"] = pvsByHandle(func(pv *corev1.PersistentVolume) string { return pv.Spec.CSI.VolumeHandle }).valueOf(obj)
			values["claim"] = pvsByClaimName.valueOf(obj)
		}
		values["path"] = pvsByPath.valueOf(obj)
		if values["path"] != "" {
			values["enclosures"] = enclosuresOf(obj)
		}
		return values
	}
	if diff := cmp.Diff(read(object), read(stored)); diff != "" {
		t.Fatalf("values of a %T (-whole +stored):\n%s", stored, diff)
	}
	if claim, ok := object.(*corev1.PersistentVolumeClaim); ok && claimsBySource.valueOf(stored) != source.Key(claim) {
		t.Fatalf("the source of %v is indexed as %q", claim, claimsBySource.valueOf(stored))
	}
}

func TestReadingAPackedFieldAllocatesNothing(t *testing.T) { //nolint:paralleltest // It counts allocations.
	long := strings.Repeat("x", 300)
	fields := pack(long, "pvc-"+long, long)
	if len(fields) > len(long)+20 {
		t.Errorf("the fields take %d bytes, although one contains the other", len(fields))
	}
	if allocations := testing.AllocsPerRun(10, func() { _ = fields.field(2) }); allocations != 0 {
		t.Errorf("%v allocations", allocations)
	}
}

// An index keeps the key of the version that it has seen first.
func TestChangedObjectSharesTheMemoryOfItsKey(t *testing.T) {
	t.Parallel()
	i, err := NewInformers(InformersConfig{Client: fake.NewClientset(), Driver: testDriver})
	if err != nil {
		t.Fatal(err)
	}
	store := func(version string) *boundPV {
		pv := fullPV(testDriver)
		pv.ResourceVersion = version
		pv.Annotations[wellknown.AnnDeleteDelay] = version + "h"
		stored := mustTrim(t, i.pvs.transform, pv).(*boundPV)
		if err := i.pvs.GetStore().Update(stored); err != nil {
			t.Fatal(err)
		}
		return stored
	}

	store("7")
	changed := store("8")
	indexed, err := i.pvs.GetIndexer().IndexKeys(i.pvsByHandle.name, bucketOf("h"))
	if err != nil {
		t.Fatal(err)
	}
	if unsafe.StringData(indexed[0]) != unsafe.StringData(changed.key()) {
		t.Error("the index keeps the earlier version in memory")
	}
	if delay := i.PV(changed.key()).Annotations[wellknown.AnnDeleteDelay]; delay != "8h" {
		t.Errorf("the delay is %q, want the changed one", delay)
	}
}
