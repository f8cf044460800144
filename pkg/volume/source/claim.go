package source

import (
	"fmt"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// CloneFacts has the objects and settings that determine whether a PersistentVolumeClaim can be
// cloned. The objects are read-only.
type CloneFacts struct {
	// Claim is the new claim. It is required.
	Claim *corev1.PersistentVolumeClaim
	// Reference is the data source of Claim, as Of returns it.
	Reference Reference

	// Source is the claim to clone. It is nil if it does not exist or could not be read.
	Source *corev1.PersistentVolumeClaim
	// SourcePV is the PersistentVolume of Source. It is nil if it does not exist or could not be read.
	SourcePV *corev1.PersistentVolume
	// ReadErr is the error from reading Source or, if Source was found, from reading SourcePV. It is
	// nil if the object merely doesn't exist.
	ReadErr error

	// DriverName is the driver that the source volume must belong to: the provisioner of the
	// claim's class, or the CSI driver that replaces it.
	DriverName string
	// GrowToSourceSize raises a smaller request to the size of the source volume
	// (--grow-to-source-size).
	GrowToSourceSize bool
}

// CheckClone returns the content source for a clone, or an error if the clone is not possible now.
// A later call may succeed. The error is not classified with an outcome.Outcome.
func CheckClone(facts CloneFacts) (Content, error) {
	if err := validateClone(facts); err != nil {
		return Content{}, withSource(facts.Reference, err)
	}

	// RequestBytes returns 0 if the claim requests no storage, which is not an error here.
	minBytes, _ := RequestBytes(facts.Claim)
	if facts.GrowToSourceSize {
		minBytes = max(minBytes, facts.SourcePV.Spec.Capacity.Storage().Value())
	}
	return Content{
		VolumeContentSource: &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Volume{
			Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: facts.SourcePV.Spec.CSI.VolumeHandle},
		}},
		MinBytes: minBytes,
	}, nil
}

// validateClone returns an error if the clone is not possible. Don't reorder the checks: each relies
// on the earlier ones, and the order decides which error users see if several checks fail.
// Users are familiar with this order.
func validateClone(facts CloneFacts) error {
	sourceClaim := facts.Source
	requestedBytes := facts.Claim.Spec.Resources.Requests.Storage().Value()

	switch {
	// The source must exist, be bound, and stay until the clone is done.
	case sourceClaim == nil:
		return fmt.Errorf("get PVC %s in namespace %s: %w",
			facts.Reference.Name, facts.Reference.Namespace, readError(facts.ReadErr))
	case sourceClaim.Status.Phase != corev1.ClaimBound:
		return fmt.Errorf("the PVC DataSource %s must have a status of Bound, got %q",
			sourceClaim.Name, sourceClaim.Status.Phase)
	case sourceClaim.DeletionTimestamp != nil && !slices.Contains(sourceClaim.Finalizers, wellknown.FinalizerCloneSource):
		// The finalizer keeps a deleted source until its clones are done. A source with the
		// finalizer is therefore accepted, or the source and the clone would wait for each other.
		return fmt.Errorf("the PVC DataSource %s is currently "+hint.SourceDeleted, sourceClaim.Name)

	// Both claims must name a StorageClass, but the two classes may differ.
	case sourceClaim.Spec.StorageClassName == nil:
		return fmt.Errorf("the source PVC (%s) storageclass cannot be empty: spec.storageClassName is not set",
			sourceClaim.Name)
	case facts.Claim.Spec.StorageClassName == nil:
		return fmt.Errorf("the requested PVC (%s) storageclass cannot be empty: spec.storageClassName is not set",
			facts.Claim.Name)

	// Without --grow-to-source-size, the clone must request at least as much storage as its source.
	case !facts.GrowToSourceSize && requestedBytes < sourceClaim.Spec.Resources.Requests.Storage().Value():
		return fmt.Errorf(
			"new PVC request must be greater than or equal in size to the specified PVC data source, requested %d but source is %d: %s",
			requestedBytes, sourceClaim.Spec.Resources.Requests.Storage().Value(),
			hint.RecreateWith(facts.sourceBytes()))

	// The source must name its PersistentVolume, which is checked next.
	case sourceClaim.Spec.VolumeName == "":
		return fmt.Errorf("volume name is empty in source PVC %s", sourceClaim.Name)
	}

	if err := checkSourceVolume(facts); err != nil {
		return fmt.Errorf("claim in dataSource not bound or invalid: %w", err)
	}

	sourceMode := modeOf(facts.SourcePV.Spec.VolumeMode)
	requestedMode := modeOf(facts.Claim.Spec.VolumeMode)
	if sourceMode != requestedMode {
		return fmt.Errorf("the source PVC %s has "+hint.SourceVolumeMode+" %s, which must be the same as the requested volume mode %s",
			sourceClaim.Name, sourceMode, requestedMode)
	}
	return nil
}

// sourceBytes returns the size that the error message recommends for the clone. The source volume
// can be larger than its claim requested, because the driver may have rounded up the size.
func (f CloneFacts) sourceBytes() int64 {
	requested, _ := RequestBytes(f.Source)
	if f.SourcePV == nil {
		return requested
	}
	return max(requested, f.SourcePV.Spec.Capacity.Storage().Value())
}

// checkSourceVolume returns an error unless the PersistentVolume of the source belongs to the driver
// and is bound to the source. facts.Source must not be nil.
func checkSourceVolume(facts CloneFacts) error {
	pv := facts.SourcePV
	if pv == nil {
		return fmt.Errorf("get its PersistentVolume %s: %w", facts.Source.Spec.VolumeName, readError(facts.ReadErr))
	}

	csiSource := pv.Spec.CSI
	claimRef := pv.Spec.ClaimRef
	switch {
	case csiSource == nil:
		return fmt.Errorf("its PersistentVolume %s is not a CSI volume", pv.Name)
	case csiSource.Driver != facts.DriverName:
		return fmt.Errorf("its PersistentVolume %s is "+hint.SourceHandledBy+" driver %q, but the requested StorageClass uses %q",
			pv.Name, csiSource.Driver, facts.DriverName)
	case claimRef == nil:
		return fmt.Errorf("its PersistentVolume %s has no claimRef", pv.Name)
	case claimRef.UID != facts.Source.UID ||
		claimRef.Namespace != facts.Source.Namespace || claimRef.Name != facts.Source.Name:
		return fmt.Errorf("its PersistentVolume %s is bound to a different claim", pv.Name)
	case pv.Status.Phase != corev1.VolumeBound:
		return fmt.Errorf("its PersistentVolume %s is in phase %q instead of Bound", pv.Name, pv.Status.Phase)
	}
	return nil
}
