package cluster

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// pv is the informer transform that shrinks a PersistentVolume before it is cached. A PV of this driver
// keeps what its deletion needs, usually as a boundPV. A PV of another driver keeps very little.
func (t *trimmer) pv(obj any) (any, error) {
	pv, ok := obj.(*corev1.PersistentVolume)
	if !ok {
		return obj, nil // It is already trimmed, or a cache.DeletedFinalStateUnknown.
	}
	if !t.isOwnPV(pv) {
		if directory.IsStaticNFS(pv) {
			return newStaticNFSPV(pv), nil
		}
		return new(newForeignPV(pv)), nil
	}

	kept := trimmedPV(pv)
	switch {
	case kept.Spec.CSI == nil: // An in-tree volume has no compact form.
	case t.isSimplyInUse(kept):
		return newBoundPV(kept)
	default:
		t.shareValues(kept)
	}
	return kept, nil
}

// trimmedPV returns a PersistentVolume of this driver with only the fields that its deletion needs.
// Cloning needs more, but reads its source from the API server. trimmedPV deletes entries from the
// maps of pv, and the result shares those maps.
func trimmedPV(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
	kept := *pv
	kept.ManagedFields = nil
	csi := pv.Spec.CSI
	if csi == nil { // The translation of an in-tree volume to CSI may need any field.
		dropLastApplied(kept.Annotations)
		return &kept
	}

	// Keep only the attributes that name the volume's creator and its directory.
	hasDirectory := directory.OfPV(pv).Path != ""
	maps.DeleteFunc(csi.VolumeAttributes, func(key, _ string) bool {
		namesDirectory := hasDirectory && directory.ReadsAttribute(key)
		return key != wellknown.AttributeIdentity && !namesDirectory
	})
	maps.DeleteFunc(kept.Annotations, func(key, _ string) bool { return !slices.Contains(neededAnnotations, key) })
	kept.Labels = nil
	kept.OwnerReferences = nil

	spec := &kept.Spec
	spec.Capacity = nil
	spec.AccessModes = nil
	spec.MountOptions = nil
	spec.VolumeMode = nil
	spec.VolumeAttributesClassName = nil
	spec.CSI = &corev1.CSIPersistentVolumeSource{
		Driver:           csi.Driver,
		VolumeHandle:     csi.VolumeHandle,
		VolumeAttributes: csi.VolumeAttributes,
	}
	if ref := spec.ClaimRef; ref != nil {
		spec.ClaimRef = claimRef(ref.Namespace, ref.Name, sharedSuffix(string(ref.UID), pv.Name))
	}
	kept.Status = corev1.PersistentVolumeStatus{
		Phase:                   pv.Status.Phase,
		LastPhaseTransitionTime: pv.Status.LastPhaseTransitionTime,
	}
	return &kept
}

func claimRef(namespace, name, uid string) *corev1.ObjectReference {
	return &corev1.ObjectReference{
		Kind:       wellknown.KindClaim,
		APIVersion: "v1",
		Namespace:  namespace,
		Name:       name,
		UID:        types.UID(uid),
	}
}

// shareValues lets a CSI volume from trimmedPV share its strings and maps with others.
func (t *trimmer) shareValues(pv *corev1.PersistentVolume) {
	pv.Annotations = t.sharedMap(pv.Annotations)
	pv.Finalizers = slices.Clone(pv.Finalizers)
	for i, finalizer := range pv.Finalizers {
		pv.Finalizers[i] = t.shared(finalizer)
	}

	spec := &pv.Spec
	spec.StorageClassName = t.shared(spec.StorageClassName)
	spec.CSI.Driver = t.shared(spec.CSI.Driver)
	spec.CSI.VolumeAttributes = t.sharedMap(spec.CSI.VolumeAttributes)
	if ref := spec.ClaimRef; ref != nil {
		ref.Namespace = t.shared(ref.Namespace)
	}
}

// neededAnnotations are the annotations that a CSI volume keeps in the cache. deleteguard.Annotations
// returns those that the checks before a deletion read.
var neededAnnotations = append(deleteguard.Annotations(),
	// These name the Secret for DeleteVolume.
	wellknown.AnnDeletionSecretName, wellknown.AnnDeletionSecretNamespace,
	// This tells of a DeleteVolume call that may still be running.
	wellknown.AnnDeletionSent,
	// This distinguishes a volume that Kubernetes has bound from one that the sidecar has given to a
	// recreated claim.
	storagehelpers.AnnBoundByController,
	// This marks a PV that vcluster has copied from its host. Advice to set Retain would be harmful.
	retention.AnnHostPV)

// isOwnPV reports whether a PersistentVolume matters to this driver, which may have to delete or clone
// it. That includes a PV that another provisioner created for this driver, which is only cloned. It
// also includes a hand-written PV for a volume of the in-tree plugin, which may prevent a deletion.
func (t *trimmer) isOwnPV(pv *corev1.PersistentVolume) bool {
	return (pv.Spec.CSI != nil && t.isOwnName(pv.Spec.CSI.Driver)) ||
		t.isOwnName(shield.Provisioner(pv)) ||
		t.isOwnName(pv.Annotations[wellknown.AnnMigratedTo]) ||
		t.handle(pv) != ""
}

// asPV converts an entry of the cache to a PersistentVolume. It returns nil for anything else.
func asPV(obj any) *corev1.PersistentVolume {
	switch obj := obj.(type) {
	case *corev1.PersistentVolume:
		return obj
	case *boundPV:
		return obj.pv()
	case *foreignPV:
		return obj.pv()
	case *staticNFSPV:
		return obj.pv()
	}
	return nil
}

// asOwnPV is asPV, but returns nil for a PersistentVolume of another driver.
func asOwnPV(obj any) *corev1.PersistentVolume {
	if isForeignPV(obj) {
		return nil
	}
	return asPV(obj)
}

func isForeignPV(obj any) bool {
	switch obj.(type) {
	case *foreignPV, *staticNFSPV:
		return true
	}
	return false
}
