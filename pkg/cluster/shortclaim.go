package cluster

import (
	"maps"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/text"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// shortClaim is the compact form in which the cache stores a PersistentVolumeClaim that needs no
// volume from this driver, because it is Bound or belongs to another driver.
type shortClaim struct {
	compact
	*claimShape
	// extra is nil for most claims.
	extra *claimExtra
	// pending is nil if the claim is Bound.
	pending *pendingClaim
}

// These are the packed fields of a shortClaim.
const (
	shortNamespace = firstOwnField + iota
	shortName
	// shortSourceKey is the result of source.Key, so that the indexes don't have to convert the claim.
	shortSourceKey
)

func (s *shortClaim) sourceKey() string { return s.fields.field(shortSourceKey) }

// claimShape has the fields that are equal in many claims. It is shared, and must not be changed.
type claimShape struct {
	annotations map[string]string
	class       *string
	mode        *corev1.PersistentVolumeMode
	requests    corev1.ResourceList
	phase       corev1.PersistentVolumeClaimPhase
	// own means that the claim is this driver's; see isOwnClaim.
	own bool
}

// claimShapeKey is the comparable form of a claimShape, by which equal shapes are found. Its first
// four fields are the values of annotations.
type claimShapeKey struct {
	provisioner     string
	betaProvisioner string
	migratedTo      string
	betaClass       string
	class           string
	mode            string
	request         string
	phase           string
	own             bool
}

func (k claimShapeKey) size() int {
	return len(k.provisioner) + len(k.betaProvisioner) + len(k.migratedTo) + len(k.betaClass) +
		len(k.class) + len(k.mode) + len(k.request) + len(k.phase)
}

// maxNameBytes is the length of the longest object name. Longer annotation and label values are
// shortened to save memory. A shortened value still doesn't match the name of any object.
const maxNameBytes = 253

// claimExtra has fields that most claims leave empty. They are needed to keep the source of a clone
// from being deleted while it is copied.
type claimExtra struct {
	deletion *metav1.Time
	// finalizers has only the finalizers of this program.
	finalizers    []string
	dataSource    *corev1.TypedLocalObjectReference
	dataSourceRef *corev1.TypedObjectReference
}

// absent is the value of a missing field in a claimShapeKey, as opposed to "".
const absent = "\x00"

func (t *trimmer) shortClaim(claim *corev1.PersistentVolumeClaim) *shortClaim {
	short := &shortClaim{
		compact:    newCompact(claim, claim.Spec.VolumeName, claim.Namespace, claim.Name, source.Key(claim)),
		claimShape: t.shape(claim),
		pending:    newPendingClaim(claim),
	}

	extra := claimExtra{
		deletion:      claim.DeletionTimestamp,
		dataSource:    claim.Spec.DataSource,
		dataSourceRef: claim.Spec.DataSourceRef,
	}
	for _, finalizer := range claim.Finalizers {
		if finalizer == wellknown.FinalizerCloneSource || finalizer == wellknown.FinalizerProvisioningInProgress {
			extra.finalizers = append(extra.finalizers, t.shared(finalizer))
		}
	}
	if extra.deletion != nil || extra.dataSource != nil || extra.dataSourceRef != nil || extra.finalizers != nil {
		t.shareSourceStrings(extra)
		short.extra = new(extra)
	}
	return short
}

// shareSourceStrings lets the two data sources of a claim share their strings with each other, and with
// other claims. A claim keeps its data source for life, so after a disaster recovery all claims have one.
func (t *trimmer) shareSourceStrings(extra claimExtra) {
	share := func(group, kind, name *string) {
		if group != nil {
			*group = t.shared(*group)
		}
		*kind = t.shared(*kind)
		*name = t.shared(*name)
	}
	if ref := extra.dataSource; ref != nil {
		share(ref.APIGroup, &ref.Kind, &ref.Name)
	}
	if ref := extra.dataSourceRef; ref != nil {
		share(ref.APIGroup, &ref.Kind, &ref.Name)
	}
}

// shape returns the claimShape of a claim. Claims that have equal fields usually share one.
func (t *trimmer) shape(claim *corev1.PersistentVolumeClaim) *claimShape {
	annotation := func(key string) string {
		if value, ok := claim.Annotations[key]; ok {
			return text.Cut(value, maxNameBytes)
		}
		return absent
	}

	request, requested := claim.Spec.Resources.Requests[corev1.ResourceStorage]
	key := claimShapeKey{
		provisioner:     annotation(wellknown.AnnStorageProvisioner),
		betaProvisioner: annotation(wellknown.AnnBetaStorageProvisioner),
		migratedTo:      annotation(wellknown.AnnMigratedTo),
		betaClass:       annotation(wellknown.AnnBetaStorageClass),
		class:           orAbsent(claim.Spec.StorageClassName),
		mode:            string(orAbsent(claim.Spec.VolumeMode)),
		request:         absent,
		phase:           string(claim.Status.Phase),
		own:             t.isOwnClaim(claim),
	}
	if requested {
		key.request = request.String()
	}
	return t.sharedShapes.get(key, func() *claimShape { return key.newShape(request) })
}

func orAbsent[S ~string](value *S) S {
	if value == nil {
		return absent
	}
	return *value
}

func (k claimShapeKey) newShape(request resource.Quantity) *claimShape {
	shape := &claimShape{
		annotations: map[string]string{},
		phase:       corev1.PersistentVolumeClaimPhase(k.phase),
		own:         k.own,
	}
	if k.request != absent {
		shape.requests = corev1.ResourceList{corev1.ResourceStorage: request}
	}
	for annotation, value := range map[string]string{
		wellknown.AnnStorageProvisioner:     k.provisioner,
		wellknown.AnnBetaStorageProvisioner: k.betaProvisioner,
		wellknown.AnnMigratedTo:             k.migratedTo,
		wellknown.AnnBetaStorageClass:       k.betaClass,
	} {
		if value != absent {
			shape.annotations[annotation] = value
		}
	}
	if k.class != absent {
		shape.class = &k.class
	}
	if k.mode != absent {
		mode := corev1.PersistentVolumeMode(k.mode)
		shape.mode = &mode
	}
	return shape
}

// claim converts s back to a PersistentVolumeClaim, whose maps and pointers are shared and read-only.
func (s *shortClaim) claim() *corev1.PersistentVolumeClaim {
	claim := &corev1.PersistentVolumeClaim{
		Namespace:       s.fields.field(shortNamespace),
		Name:            s.fields.field(shortName),
		UID:             s.uid(),
		ResourceVersion: s.resourceVersion(),
		Annotations:     s.annotations,
		Spec: corev1.PersistentVolumeClaimSpec{
			VolumeName:       s.pvName(),
			StorageClassName: s.class,
			VolumeMode:       s.mode,
			Resources:        corev1.VolumeResourceRequirements{Requests: s.requests},
		},
		Status: corev1.PersistentVolumeClaimStatus{Phase: s.phase},
	}

	if s.extra != nil {
		claim.DeletionTimestamp = s.extra.deletion
		claim.Finalizers = s.extra.finalizers
		claim.Spec.DataSource = s.extra.dataSource
		claim.Spec.DataSourceRef = s.extra.dataSourceRef
	}
	if s.pending != nil {
		s.pending.addTo(claim)
	}
	return claim
}

// pendingClaim has the fields that decide whether a claim may get the volume of an earlier claim with
// the same name. Of the labels and annotations, it keeps only those that rebind.ClaimKeys names.
type pendingClaim struct {
	created     metav1.Time
	labels      map[string]string
	annotations map[string]string
	selector    *metav1.LabelSelector
	controller  *metav1.OwnerReference
}

// newPendingClaim returns nil for a claim that is Bound.
func newPendingClaim(claim *corev1.PersistentVolumeClaim) *pendingClaim {
	if rebind.IsBound(claim) {
		return nil
	}
	labels, annotations := rebind.ClaimKeys()
	return &pendingClaim{
		created:     claim.CreationTimestamp,
		selector:    claim.Spec.Selector,
		controller:  metav1.GetControllerOf(claim),
		labels:      shortEntries(claim.Labels, labels),
		annotations: shortEntries(claim.Annotations, annotations),
	}
}

// shortEntries returns the entries of m for these keys, or nil if there are none. It shortens values.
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

// addTo copies the fields into claim. It clones the annotations first, because other claims share them.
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
