package cluster

import (
	"maps"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/text"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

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
	sourceKey     string // spares the index a conversion
}

// absent is the value of a missing field in a claimShapeKey, as opposed to "".
const absent = "\x00"

func (t *trimmer) shortClaim(claim *corev1.PersistentVolumeClaim) *shortClaim {
	f := &shortClaim{
		namespace: t.shared(claim.Namespace), name: claim.Name, uid: sharedSuffix(string(claim.UID), claim.Spec.VolumeName),
		resourceVersion: claim.ResourceVersion, volumeName: claim.Spec.VolumeName,
		claimShape: t.shape(claim), pending: pendingOf(claim),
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
		extra.sourceKey = source.Key(claim)
		f.extra = new(extra)
	}
	return f
}

func (f *shortClaim) sourceKey() string {
	if f.extra == nil {
		return ""
	}
	return f.extra.sourceKey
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
		claim.DeletionTimestamp = f.extra.deletion
		claim.Finalizers = f.extra.finalizers
		claim.Spec.DataSource = f.extra.dataSource
		claim.Spec.DataSourceRef = f.extra.dataSourceRef
	}
	if f.pending != nil {
		f.pending.addTo(claim)
	}
	return claim
}

// pendingClaim has the fields of a shortClaim that tell whether it may get an earlier volume.
type pendingClaim struct {
	created             metav1.Time
	labels, annotations map[string]string // those of rebind.ClaimKeys
	selector            *metav1.LabelSelector
	controller          *metav1.OwnerReference
}

// pendingOf returns nil for a claim that is Bound.
func pendingOf(claim *corev1.PersistentVolumeClaim) *pendingClaim {
	if rebind.IsBound(claim) {
		return nil
	}
	labels, annotations := rebind.ClaimKeys()
	return &pendingClaim{
		created: claim.CreationTimestamp, selector: claim.Spec.Selector, controller: metav1.GetControllerOf(claim),
		labels: shortEntries(claim.Labels, labels), annotations: shortEntries(claim.Annotations, annotations),
	}
}

// shortEntries returns the entries of m with these keys, with values no longer than a name; nil for none.
func shortEntries(m map[string]string, keys []string) (kept map[string]string) {
	for _, key := range keys {
		if value, ok := m[key]; ok {
			if kept == nil {
				kept = map[string]string{}
			}
			kept[key] = text.Cut(value, maxNameBytes)
		}
	}
	return kept
}

// addTo sets the fields in a claim whose annotations are shared with others.
func (p *pendingClaim) addTo(claim *corev1.PersistentVolumeClaim) {
	claim.CreationTimestamp = p.created
	claim.Labels = p.labels
	claim.Spec.Selector = p.selector
	if p.controller != nil {
		claim.OwnerReferences = []metav1.OwnerReference{*p.controller}
	}
	if p.annotations != nil {
		claim.Annotations = maps.Clone(claim.Annotations)
		maps.Copy(claim.Annotations, p.annotations)
	}
}
