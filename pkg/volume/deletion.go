package volume

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/secret"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// Owned reports whether the driver deletes the PersistentVolume: it was provisioned by the driver or by the in-tree plugin that the driver
// replaces (empty for none), or it has no annotation of its provisioner and the CSI source of the driver. A PersistentVolume with the CSI
// source of another driver is never owned.
func Owned(pv *corev1.PersistentVolume, driver, inTree string) bool {
	matches := func(name string) bool { return name != "" && (name == driver || name == inTree) }
	if pv.Spec.CSI != nil && !matches(pv.Spec.CSI.Driver) {
		return false
	}
	provisioner, ok := pv.Annotations[wellknown.AnnProvisionedBy]
	return (!ok && pv.Spec.CSI != nil) || matches(provisioner) || matches(pv.Annotations[wellknown.AnnMigratedTo])
}

// FinalizerChange is a change of wellknown.FinalizerPV on a PersistentVolume.
type FinalizerChange int

const (
	// KeepFinalizer means no change, whether the finalizer exists or not.
	KeepFinalizer FinalizerChange = iota
	// AddFinalizer keeps the PersistentVolume until its volume is deleted.
	AddFinalizer
	// RemoveFinalizer is for a PersistentVolume whose volume is not deleted.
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

// NeededFinalizerChange returns the change of wellknown.FinalizerPV that a PersistentVolume of the driver needs.
//
//	reclaim policy  phase               terminating  finalizer  change
//	Delete          Bound               no           absent     Add
//	Delete          Available, Pending  yes          present    Remove, unless claimRef has a UID
//	Delete          any other           any          any        Keep
//	other           any                 any          present    Remove
//
// A terminating PersistentVolume that was never bound does not become Released, so its finalizer would never be removed. If its claimRef has
// a UID, the volume was provisioned for that claim: it becomes Released when the claim is deleted.
func NeededFinalizerChange(pv *corev1.PersistentVolume) FinalizerChange {
	present := hasFinalizer(pv)
	terminating := pv.DeletionTimestamp != nil
	deletes := pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
	switch {
	case present && (!deletes || (terminating && neverBound(pv))):
		return RemoveFinalizer
	case !present && deletes && !terminating && pv.Status.Phase == corev1.VolumeBound:
		return AddFinalizer
	}
	return KeepFinalizer
}

// DeletionCheck is a condition for the deletion of the volume of a PersistentVolume.
type DeletionCheck struct {
	// Type identifies the condition, in CamelCase. It is API.
	Type string
	// Name is the condition as text.
	Name   string
	Passes func(pv *corev1.PersistentVolume) bool
	// Cause returns why the check fails. It must only be called if it does.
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
			return pv.Status.Phase == corev1.VolumeReleased || pv.Status.Phase == corev1.VolumeFailed && pv.DeletionTimestamp != nil
		},
		Cause: func(pv *corev1.PersistentVolume) string {
			if ref := pv.Spec.ClaimRef; ref != nil && pv.Status.Phase == corev1.VolumeBound {
				return fmt.Sprintf("its phase is Bound: it will be released when PVC %s/%s is deleted", ref.Namespace, ref.Name)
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
			return "it is being deleted without the finalizer " + wellknown.FinalizerPV + ": its volume has already been deleted, or is being kept"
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

// ShouldDelete reports whether the volume of a PersistentVolume of the driver must be deleted now: all DeletionChecks pass.
func ShouldDelete(pv *corev1.PersistentVolume) bool {
	return !slices.ContainsFunc(deletionChecks, func(c DeletionCheck) bool { return !c.Passes(pv) })
}

// DeletedWithoutVolume reports whether a PersistentVolume of the driver is being deleted without its volume.
func DeletedWithoutVolume(pv *corev1.PersistentVolume) bool {
	return pv.DeletionTimestamp != nil && (!hasFinalizer(pv) || pv.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete)
}

func neverBound(pv *corev1.PersistentVolume) bool {
	unbound := []corev1.PersistentVolumePhase{"", corev1.VolumePending, corev1.VolumeAvailable}
	return slices.Contains(unbound, pv.Status.Phase) && (pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.UID == "")
}

func hasFinalizer(pv *corev1.PersistentVolume) bool {
	return slices.Contains(pv.Finalizers, wellknown.FinalizerPV)
}

// DeletionClass returns the name of the StorageClass that DeletionSecret needs, empty if it needs none.
func DeletionClass(pv *corev1.PersistentVolume) string {
	if _, recorded := recordedSecret(pv); recorded {
		return ""
	}
	return storagehelpers.GetPersistentVolumeClass(pv)
}

// DeletionSecret returns the secret for DeleteVolume, nil for none. It is recorded in annotations of the PersistentVolume, or else named by the
// StorageClass. class is the one that DeletionClass names, translated to CSI, and claim the claim in claimRef; both are nil if they do not exist.
//
// If the secret cannot be determined because an object does not exist, ref is nil and note is the reason. An error means that the parameters
// of the class cannot be resolved. It has no outcome. secret.ErrNoAnnotation is permanent if the claim does not exist.
func DeletionSecret(pv *corev1.PersistentVolume, class *storagev1.StorageClass, claim *corev1.PersistentVolumeClaim) (ref *corev1.SecretReference, note string, err error) {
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

// recordedSecret returns the secret in the annotations, and whether both annotations exist. The secret is nil if one of them is empty.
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
