package cluster

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// pv is the transform of the PersistentVolume cache.
func (t *trimmer) pv(obj any) (any, error) {
	pv, ok := obj.(*corev1.PersistentVolume)
	if !ok {
		return obj, nil
	}
	if t.ownPV(pv) {
		t.trimMeta(&pv.ObjectMeta)
		if pv.Spec.CSI != nil {
			t.shrinkPV(pv)
		} else {
			delete(pv.Annotations, wellknown.AnnLastApplied)
		}
		return pv, nil
	}
	return t.foreignPV(pv), nil
}

// shrinkPV removes all fields of a CSI PersistentVolume of this driver that its deletion does not need. A clone reads its
// source PersistentVolume from the API server. Volumes of in-tree plugins keep all fields, because their translation to CSI
// may need any.
func (t *trimmer) shrinkPV(pv *corev1.PersistentVolume) {
	pv.Labels, pv.OwnerReferences = nil, nil
	attributes := neededAttributes(pv)
	pv.Annotations = t.sharedMap(pv.Annotations, neededAnnotations...)
	for i, finalizer := range pv.Finalizers {
		pv.Finalizers[i] = t.shared(finalizer)
	}
	spec := &pv.Spec
	spec.Capacity = nil
	spec.AccessModes = nil
	spec.MountOptions = nil
	spec.VolumeMode = nil
	spec.VolumeAttributesClassName = nil
	spec.StorageClassName = t.shared(spec.StorageClassName)
	spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimPolicy(t.shared(string(spec.PersistentVolumeReclaimPolicy)))
	spec.CSI = &corev1.CSIPersistentVolumeSource{
		Driver: t.shared(spec.CSI.Driver), VolumeHandle: spec.CSI.VolumeHandle,
		VolumeAttributes: t.sharedMap(spec.CSI.VolumeAttributes, attributes...),
	}
	if ref := spec.ClaimRef; ref != nil {
		spec.ClaimRef = &corev1.ObjectReference{
			Kind: wellknown.KindClaim, APIVersion: "v1", Namespace: t.shared(ref.Namespace), Name: ref.Name, UID: ref.UID,
		}
		if strings.HasSuffix(pv.Name, string(ref.UID)) {
			spec.ClaimRef.UID = types.UID(pv.Name[len(pv.Name)-len(ref.UID):])
		}
	}
	pv.Status = corev1.PersistentVolumeStatus{
		Phase:                   corev1.PersistentVolumePhase(t.shared(string(pv.Status.Phase))),
		LastPhaseTransitionTime: pv.Status.LastPhaseTransitionTime,
	}
}

// neededAnnotations are those that the guards of a deletion read, those that its request is made from, and the one that
// tells a volume which Kubernetes has chosen from one that was rebound.
var neededAnnotations = append(guard.Annotations(),
	wellknown.AnnDeletionSecretName, wellknown.AnnDeletionSecretNamespace, storagehelpers.AnnBoundByController)

// neededAttributes returns the keys of the attributes that tell who has made a volume and where its directory is.
func neededAttributes(pv *corev1.PersistentVolume) []string {
	keys := []string{wellknown.AttributeIdentity}
	if directory.OfPV(pv).Path == "" {
		return keys
	}
	for key := range pv.Spec.CSI.VolumeAttributes {
		if directory.ReadsAttribute(key) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// ownPV reports whether this driver may have to delete a PersistentVolume or clone it. One that another provisioner created
// for this driver is only cloned. One that an administrator created for a volume of the in-tree plugin may prevent a deletion.
func (t *trimmer) ownPV(pv *corev1.PersistentVolume) bool {
	return (pv.Spec.CSI != nil && t.ours(pv.Spec.CSI.Driver)) ||
		t.ours(pv.Annotations[wellknown.AnnProvisionedBy]) || t.ours(pv.Annotations[wellknown.AnnMigratedTo]) ||
		t.handle(pv) != ""
}

// asPV converts an object of the PersistentVolume cache; nil for any other object.
func asPV(obj any) *corev1.PersistentVolume {
	switch obj := obj.(type) {
	case *corev1.PersistentVolume:
		return obj
	case *foreignPV:
		return obj.pv()
	}
	return nil
}
