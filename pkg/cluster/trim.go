package cluster

import (
	"bytes"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/text"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// trimmer has the transform functions of the caches. Claims that wait for this driver keep nearly all fields. All
// others are reduced to a shortClaim, because a cluster may have tens of thousands of them.
type trimmer struct {
	driver, inTree string
	lastApplied    bool                                  // see InformersConfig.LastApplied
	handle         func(*corev1.PersistentVolume) string // see InformersConfig.Handle

	strings *interner[string, string]
	shapes  *interner[claimShapeKey, *claimShape]
	maps    *interner[string, map[string]string]
}

func newTrimmer(driver, inTree string) *trimmer {
	return &trimmer{
		driver: driver, inTree: inTree,
		handle: func(pv *corev1.PersistentVolume) string {
			if csi := pv.Spec.CSI; csi != nil && csi.Driver == driver {
				return csi.VolumeHandle
			}
			return ""
		},
		strings: newInterner[string, string](func(s string) int { return len(s) }),
		shapes:  newInterner[claimShapeKey, *claimShape](claimShapeKey.size),
		maps:    newInterner[string, map[string]string](func(s string) int { return len(s) }),
	}
}

// shared returns a string equal to s that all objects share.
func (t *trimmer) shared(s string) string {
	return t.strings.get(s, func() string { return strings.Clone(s) })
}

// ours reports whether name is that of the driver, or of the in-tree plugin that it replaces.
func (t *trimmer) ours(name string) bool { return name != "" && (name == t.driver || name == t.inTree) }

// claim is the transform of the claim cache.
func (t *trimmer) claim(obj any) (any, error) {
	claim, ok := obj.(*corev1.PersistentVolumeClaim)
	if !ok {
		return obj, nil // already trimmed, or a cache.DeletedFinalStateUnknown
	}
	own := t.ownClaim(claim)
	if own && !provisioned(claim) {
		selected := selection(claim)
		t.trimMeta(&claim.ObjectMeta)
		if !t.lastApplied {
			delete(claim.Annotations, wellknown.AnnLastApplied)
		}
		claim.ManagedFields = selected
		claim.Status.Conditions = nil
		return claim, nil
	}
	short := t.shortClaim(claim)
	short.own = own
	return short, nil
}

// ignoresManagedFields reports whether the trimmer drops the managed fields of obj without reading them. It needs them
// only to learn when the node of a pending claim was selected.
func ignoresManagedFields(obj any) bool {
	claim, isClaim := obj.(*corev1.PersistentVolumeClaim)
	return !isClaim || provisioned(claim) || claim.Annotations[wellknown.AnnSelectedNode] == ""
}

// provisioned reports whether a claim is bound and has no marker of a pre-release, which must be removed.
func provisioned(claim *corev1.PersistentVolumeClaim) bool {
	_, marked := claim.Annotations[wellknown.AnnProvisioningInProgress]
	return claim.Spec.VolumeName != "" && claim.Status.Phase == corev1.ClaimBound && !marked &&
		!slices.Contains(claim.Finalizers, wellknown.FinalizerProvisioningInProgress)
}

// ownClaim reports whether this driver may have to provision a claim: an annotation names it, or the claim has the
// finalizer of a pre-release.
func (t *trimmer) ownClaim(claim *corev1.PersistentVolumeClaim) bool {
	return t.ours(claim.Annotations[wellknown.AnnStorageProvisioner]) ||
		t.ours(claim.Annotations[wellknown.AnnBetaStorageProvisioner]) ||
		t.ours(claim.Annotations[wellknown.AnnMigratedTo]) ||
		slices.Contains(claim.Finalizers, wellknown.FinalizerProvisioningInProgress)
}

func (t *trimmer) trimMeta(meta *metav1.ObjectMeta) {
	meta.ManagedFields = nil
	meta.Namespace = t.shared(meta.Namespace)
}

// shortClaim has the stored fields of a claim that is bound or belongs to another driver.
type shortClaim struct {
	namespace, name, uid, resourceVersion, volumeName string

	own bool // see ownClaim

	*claimShape             // shared by all claims with these values
	extra       *claimExtra // nil for most claims

	pending *pendingClaim // nil if it is Bound
}

// claimShape has fields that are equal in many claims. It is immutable.
type claimShape struct {
	annotations map[string]string
	class       *string
	mode        *corev1.PersistentVolumeMode
	requests    corev1.ResourceList
	phase       corev1.PersistentVolumeClaimPhase
}

type claimShapeKey struct {
	ga, beta, migrated, betaClass, class, mode, request, phase string
}

func (k claimShapeKey) size() int {
	return len(k.ga) + len(k.beta) + len(k.migrated) + len(k.betaClass) + len(k.class) + len(k.mode) + len(k.request) + len(k.phase)
}

// maxNameBytes is the length of the longest name of an object. A longer annotation value names no object, also after it
// is cut.
const maxNameBytes = 253

// claimExtra has fields that most claims do not have. The protection of clone sources needs them.
type claimExtra struct {
	deletion      *metav1.Time
	finalizers    []string // only those of this program
	dataSource    *corev1.TypedLocalObjectReference
	dataSourceRef *corev1.TypedObjectReference
}

// absent is the value of a missing field in a claimShapeKey, as opposed to "".
const absent = "\x00"

func (t *trimmer) shortClaim(claim *corev1.PersistentVolumeClaim) *shortClaim {
	f := &shortClaim{
		namespace: t.shared(claim.Namespace), name: claim.Name, uid: string(claim.UID),
		resourceVersion: claim.ResourceVersion, volumeName: claim.Spec.VolumeName,
		claimShape: t.shape(claim), pending: pendingOf(claim),
	}
	// Most volume names end with the UID of the claim. Then both strings share memory.
	if strings.HasSuffix(f.volumeName, f.uid) {
		f.uid = f.volumeName[len(f.volumeName)-len(f.uid):]
	}
	extra := claimExtra{
		deletion: claim.DeletionTimestamp, dataSource: claim.Spec.DataSource, dataSourceRef: claim.Spec.DataSourceRef,
	}
	for _, finalizer := range claim.Finalizers {
		if finalizer == wellknown.FinalizerCloneSource || finalizer == wellknown.FinalizerProvisioningInProgress {
			extra.finalizers = append(extra.finalizers, t.shared(finalizer))
		}
	}
	if extra.deletion != nil || extra.dataSource != nil || extra.dataSourceRef != nil || extra.finalizers != nil {
		f.extra = &extra
	}
	return f
}

func (t *trimmer) shape(claim *corev1.PersistentVolumeClaim) *claimShape {
	annotation := func(key string) string {
		if value, ok := claim.Annotations[key]; ok {
			return text.Cut(value, maxNameBytes)
		}
		return absent
	}
	request, requested := claim.Spec.Resources.Requests[corev1.ResourceStorage]
	key := claimShapeKey{
		ga: annotation(wellknown.AnnStorageProvisioner), beta: annotation(wellknown.AnnBetaStorageProvisioner),
		migrated: annotation(wellknown.AnnMigratedTo), betaClass: annotation(wellknown.AnnBetaStorageClass),
		class: orAbsent(claim.Spec.StorageClassName), mode: string(orAbsent(claim.Spec.VolumeMode)),
		request: absent, phase: string(claim.Status.Phase),
	}
	if requested {
		key.request = request.String()
	}
	return t.shapes.get(key, func() *claimShape { return key.shape(request) })
}

func orAbsent[S ~string](value *S) S {
	if value == nil {
		return absent
	}
	return *value
}

func (k claimShapeKey) shape(request resource.Quantity) *claimShape {
	s := &claimShape{
		annotations: map[string]string{},
		phase:       corev1.PersistentVolumeClaimPhase(k.phase),
	}
	if k.request != absent {
		s.requests = corev1.ResourceList{corev1.ResourceStorage: request.DeepCopy()}
	}
	for annotation, value := range map[string]string{
		wellknown.AnnStorageProvisioner: k.ga, wellknown.AnnBetaStorageProvisioner: k.beta,
		wellknown.AnnMigratedTo: k.migrated, wellknown.AnnBetaStorageClass: k.betaClass,
	} {
		if value != absent {
			s.annotations[annotation] = value
		}
	}
	if k.class != absent {
		s.class = &k.class
	}
	if k.mode != absent {
		mode := corev1.PersistentVolumeMode(k.mode)
		s.mode = &mode
	}
	return s
}

// GetObjectMeta implements metav1.ObjectMetaAccessor, which the informer needs.
func (f *shortClaim) GetObjectMeta() metav1.Object {
	return &metav1.ObjectMeta{
		Namespace: f.namespace, Name: f.name, UID: types.UID(f.uid), ResourceVersion: f.resourceVersion,
	}
}

// claim returns f as a PersistentVolumeClaim. Its maps and pointers are shared.
func (f *shortClaim) claim() *corev1.PersistentVolumeClaim {
	claim := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: f.namespace, Name: f.name, UID: types.UID(f.uid), ResourceVersion: f.resourceVersion,
			Annotations: f.annotations,
		},
		Spec: corev1.PersistentVolumeClaimSpec{
			VolumeName: f.volumeName, StorageClassName: f.class, VolumeMode: f.mode,
			Resources: corev1.VolumeResourceRequirements{Requests: f.requests},
		},
		Status: corev1.PersistentVolumeClaimStatus{Phase: f.phase},
	}
	if f.extra != nil {
		claim.DeletionTimestamp, claim.Finalizers = f.extra.deletion, f.extra.finalizers
		claim.Spec.DataSource, claim.Spec.DataSourceRef = f.extra.dataSource, f.extra.dataSourceRef
	}
	if f.pending != nil {
		f.pending.addTo(claim)
	}
	return claim
}

// asClaim converts an object of the claim cache; nil for any other object.
func asClaim(obj any) *corev1.PersistentVolumeClaim {
	switch obj := obj.(type) {
	case *corev1.PersistentVolumeClaim:
		return obj
	case *shortClaim:
		return obj.claim()
	}
	return nil
}

// irrelevant reports whether obj is a claim of another driver that has no claimExtra and asks for no volume by name. No
// controller needs it.
func irrelevant(obj any) bool {
	f, ok := obj.(*shortClaim)
	return ok && f.extra == nil && !f.own && askedVolume(obj) == ""
}

// askedVolume returns the volumeName of a claim of the cache that is not bound; empty for any other object.
func askedVolume(obj any) string {
	if short, ok := obj.(*shortClaim); ok && (short.volumeName == "" || short.phase == corev1.ClaimBound) {
		return "" // This spares the conversion for nearly all claims.
	}
	if claim := asClaim(obj); claim != nil && guard.AsksByName(claim) {
		return claim.Spec.VolumeName
	}
	return ""
}

var selectedNodeField = []byte(`"f:` + wellknown.AnnSelectedNode + `"`)

// selection reduces the managed fields of a claim to one entry with the time at which its node was selected. No other
// field has that time. The result is nil if no node is selected. Given its own result, selection returns the same.
func selection(claim *corev1.PersistentVolumeClaim) []metav1.ManagedFieldsEntry {
	if claim.Annotations[wellknown.AnnSelectedNode] == "" {
		return nil
	}
	var first *metav1.Time
	for _, entry := range claim.ManagedFields {
		// An entry without fields is a result of selection.
		if entry.FieldsV1 != nil && !bytes.Contains(entry.FieldsV1.GetRawBytes(), selectedNodeField) {
			continue
		}
		if entry.Time != nil && (first == nil || entry.Time.Before(first)) {
			first = entry.Time
		}
	}
	if first == nil {
		return nil
	}
	return []metav1.ManagedFieldsEntry{{Time: first}}
}

// NodeSelected returns when the node of a claim was selected, according to its managed fields; zero if no node is
// selected or the time is not recorded.
func NodeSelected(claim *corev1.PersistentVolumeClaim) time.Time {
	if kept := selection(claim); len(kept) > 0 {
		return kept[0].Time.Time
	}
	return time.Time{}
}

// maxInterned and maxInternedBytes bound the number and the size of the keys of an interner, maxInternedKey the size of
// one.
const maxInterned, maxInternedBytes, maxInternedKey = 4096, 1 << 20, 4 << 10

// interner lets objects share equal values, such as the name of a StorageClass in 20,000 claims. It does not know which
// values are still used, so it removes all of them when it is full. Objects that share a value keep sharing it.
type interner[K comparable, V any] struct {
	size func(key K) int // in bytes

	mu     sync.Mutex
	values map[K]V
	bytes  int // of the keys
}

func newInterner[K comparable, V any](size func(K) int) *interner[K, V] {
	return &interner[K, V]{size: size, values: map[K]V{}}
}

// get returns the shared value of key. It calls create if there is none.
func (i *interner[K, V]) get(key K, create func() V) V {
	i.mu.Lock()
	defer i.mu.Unlock()
	if value, ok := i.values[key]; ok {
		return value
	}
	value, size := create(), i.size(key)
	if size > maxInternedKey {
		return value
	}
	if len(i.values) >= maxInterned || i.bytes+size > maxInternedBytes {
		clear(i.values)
		i.bytes = 0
	}
	i.values[key] = value
	i.bytes += size
	return value
}
