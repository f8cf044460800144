package volume

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/secret"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// Owned reports whether the driver is responsible for deleting the PersistentVolume. inTree is the
// in-tree plugin that the driver replaces, or "" if there is none.
//
// A PersistentVolume with the CSI source of another driver is never owned. Any other is owned if its
// provisioned-by or migrated-to annotation names the driver or the in-tree plugin. It is also owned
// if it has the driver's CSI source and no provisioned-by annotation, as when it was created by hand.
func Owned(pv *corev1.PersistentVolume, driver, inTree string) bool {
	isOurs := func(name string) bool { return name != "" && (name == driver || name == inTree) }
	if pv.Spec.CSI != nil && !isOurs(pv.Spec.CSI.Driver) {
		return false
	}

	provisioner, hasProvisioner := shield.LookupProvisioner(pv)
	return (!hasProvisioner && pv.Spec.CSI != nil) ||
		isOurs(provisioner) || isOurs(pv.Annotations[wellknown.AnnMigratedTo])
}

// FinalizerChange says what to do with wellknown.FinalizerPV, the finalizer that keeps a
// PersistentVolume until the driver has deleted its volume.
type FinalizerChange int

const (
	// KeepFinalizer means that nothing changes, whether the finalizer is present or not.
	KeepFinalizer FinalizerChange = iota
	// AddFinalizer means that the PersistentVolume must stay until its volume is deleted.
	AddFinalizer
	// RemoveFinalizer means that the volume won't be deleted, so the PersistentVolume need not wait.
	RemoveFinalizer
)

// String returns the name for logs.
func (c FinalizerChange) String() string {
	switch c {
	case KeepFinalizer:
		return "Keep"
	case AddFinalizer:
		return "Add"
	case RemoveFinalizer:
		return "Remove"
	}
	return "invalid"
}

// NeededFinalizerChange returns the change to the finalizer that a PersistentVolume of the driver needs.
//
//	reclaim policy  phase               terminating  finalizer  change
//	Delete          Bound               no           absent     Add
//	Delete          Available, Pending  yes          present    Remove, unless claimRef has a UID
//	Delete          any other           any          any        Keep
//	other           any                 any          present    Remove
//
// A terminating PersistentVolume that was never bound does not become Released, so nothing else would
// remove its finalizer. However, if its claimRef has a UID, the PersistentVolume was provisioned for
// that claim. It becomes Released when the claim is deleted, so it keeps the finalizer.
func NeededFinalizerChange(pv *corev1.PersistentVolume) FinalizerChange {
	isPresent := hasFinalizer(pv)
	terminating := pv.DeletionTimestamp != nil
	deletesVolume := pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete

	switch {
	case isPresent && (!deletesVolume || (terminating && neverBound(pv))):
		return RemoveFinalizer
	case !isPresent && deletesVolume && !terminating && pv.Status.Phase == corev1.VolumeBound:
		return AddFinalizer
	}
	return KeepFinalizer
}

// DeletionCheck is a condition that a PersistentVolume must meet before its volume is deleted.
type DeletionCheck struct {
	// Type identifies the condition, in CamelCase. It is part of the API, so it must not change.
	Type string
	// Name describes the condition in words.
	Name   string
	Passes func(pv *corev1.PersistentVolume) bool
	// Cause returns why the check fails. It must be called only if Passes returns false.
	Cause func(pv *corev1.PersistentVolume) string
}

var deletionChecks = []DeletionCheck{
	{
		Type: "ReclaimPolicyDelete",
		Name: "its reclaim policy is Delete",
		Passes: func(pv *corev1.PersistentVolume) bool {
			return pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
		},
		Cause: func(pv *corev1.PersistentVolume) string {
			return fmt.Sprintf("its reclaim policy is %q: the volume is kept", pv.Spec.PersistentVolumeReclaimPolicy)
		},
	},
	{
		Type: "PhaseReleased",
		Name: "its phase is Released, or Failed while it is being deleted",
		Passes: func(pv *corev1.PersistentVolume) bool {
			return pv.Status.Phase == corev1.VolumeReleased ||
				pv.Status.Phase == corev1.VolumeFailed && pv.DeletionTimestamp != nil
		},
		Cause: func(pv *corev1.PersistentVolume) string {
			if ref := pv.Spec.ClaimRef; ref != nil && pv.Status.Phase == corev1.VolumeBound {
				return fmt.Sprintf("its phase is Bound: it will be released when PVC %s/%s is deleted",
					ref.Namespace, ref.Name)
			}
			return fmt.Sprintf("its phase is %q", pv.Status.Phase)
		},
	},
	{
		Type: "FinalizerPresent",
		Name: "if it is being deleted, it has the provisioner's finalizer",
		Passes: func(pv *corev1.PersistentVolume) bool {
			return pv.DeletionTimestamp == nil || hasFinalizer(pv)
		},
		Cause: func(*corev1.PersistentVolume) string {
			return "it is being deleted without the finalizer " + wellknown.FinalizerPV +
				": its volume has already been deleted, or is being kept"
		},
	},
	{
		Type: "ClaimRefHasUID",
		Name: "its claimRef has the UID of a PVC",
		Passes: func(pv *corev1.PersistentVolume) bool {
			return pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID != ""
		},
		Cause: func(*corev1.PersistentVolume) string {
			return "its claimRef has no UID: it is reserved for another PVC, but its phase has not been updated yet"
		},
	},
}

// DeletionChecks returns the checks of ShouldDelete in their order. The slice must not be changed.
func DeletionChecks() []DeletionCheck { return deletionChecks }

// ShouldDelete reports whether all DeletionChecks pass for a PersistentVolume of the driver, so that
// its volume is to be deleted. Other objects, or a delete delay, can still hold up the deletion.
func ShouldDelete(pv *corev1.PersistentVolume) bool {
	return !slices.ContainsFunc(deletionChecks, func(c DeletionCheck) bool { return !c.Passes(pv) })
}

// ShowsRelease reports whether the phase of pv shows that its claim is gone.
func ShowsRelease(pv *corev1.PersistentVolume) bool {
	return pv.Status.Phase == corev1.VolumeReleased || pv.Status.Phase == corev1.VolumeFailed
}

// DeletedWithoutVolume reports whether a PersistentVolume of the driver is being deleted without
// waiting for its volume, because it lacks the finalizer or its reclaim policy is not Delete.
func DeletedWithoutVolume(pv *corev1.PersistentVolume) bool {
	return pv.DeletionTimestamp != nil &&
		(!hasFinalizer(pv) || pv.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete)
}

func neverBound(pv *corev1.PersistentVolume) bool {
	unbound := []corev1.PersistentVolumePhase{"", corev1.VolumePending, corev1.VolumeAvailable}
	return slices.Contains(unbound, pv.Status.Phase) && (pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.UID == "")
}

func hasFinalizer(pv *corev1.PersistentVolume) bool {
	return slices.Contains(pv.Finalizers, wellknown.FinalizerPV)
}

// DeletionClass returns the name of the StorageClass that DeletionSecret needs, or "" if it needs none.
func DeletionClass(pv *corev1.PersistentVolume) string {
	if _, recorded := recordedSecret(pv); recorded {
		return ""
	}
	return storagehelpers.GetPersistentVolumeClass(pv)
}

// DeletionSecret returns the Secret for DeleteVolume, or nil if there is none. The annotations of pv
// normally record the Secret. Without them, the parameters of the StorageClass name it. class is the
// StorageClass that DeletionClass names, translated to CSI, and claim is the claim in the claimRef
// of pv. Each of the two is nil if it does not exist.
//
// If the class or the claimRef is needed but missing, ref is nil and note says what is missing. An
// error means that the parameters of the class cannot be resolved, and is not classified with an
// outcome.Outcome. secret.ErrNoAnnotation is permanent if the claim does not exist.
func DeletionSecret(
	pv *corev1.PersistentVolume, class *storagev1.StorageClass, claim *corev1.PersistentVolumeClaim,
) (ref *corev1.SecretReference, note string, err error) {
	if recorded, ok := recordedSecret(pv); ok {
		return recorded, "", nil
	}

	claimRef := pv.Spec.ClaimRef
	switch {
	case DeletionClass(pv) == "":
		return nil, "", nil
	case class == nil:
		return nil, "the volume's StorageClass does not exist; deleting without a Secret", nil
	case claimRef == nil:
		return nil, "the volume has no PVC from which to resolve the Secret; deleting without a Secret", nil
	}

	names := secret.Names{PVName: pv.Name, ClaimName: claimRef.Name, ClaimNamespace: claimRef.Namespace}
	if claim != nil && claim.UID == claimRef.UID {
		names.ClaimAnnotations = claim.Annotations
	}
	ref, err = secret.Resolve(secret.Provisioner, class.Parameters, names)
	return ref, "", err
}

// recordedSecret returns the Secret that the annotations of pv name, and whether both annotations
// exist. The Secret is nil if either annotation is empty.
func recordedSecret(pv *corev1.PersistentVolume) (*corev1.SecretReference, bool) {
	name, hasName := pv.Annotations[wellknown.AnnDeletionSecretName]
	namespace, hasNamespace := pv.Annotations[wellknown.AnnDeletionSecretNamespace]
	if !hasName || !hasNamespace {
		return nil, false
	}
	if name == "" || namespace == "" {
		return nil, true
	}
	return &corev1.SecretReference{Name: name, Namespace: namespace}, true
}
