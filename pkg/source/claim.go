package source

import (
	"fmt"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// CloneFacts has the objects and settings that a clone depends on. They are read-only.
type CloneFacts struct {
	// Claim is the new claim. Required.
	Claim *corev1.PersistentVolumeClaim
	// Reference is the result of Of for the claim.
	Reference Reference
	// Source is the claim to clone, SourcePV its volume; nil if it does not exist or could not be read.
	Source   *corev1.PersistentVolumeClaim
	SourcePV *corev1.PersistentVolume
	// ReadErr is why the first of them that is nil could not be read; nil if it does not exist.
	ReadErr error
	// DriverName is the required driver of the source volume: the provisioner of the claim's class, or the CSI driver that replaces it.
	DriverName string
	// OutstandingCreate says that the driver may already be creating this clone.
	//
	// Deprecated: It is not needed. A source that is being deleted can be cloned whenever it has the finalizer.
	OutstandingCreate bool
	// GrowToSourceSize raises a request that is less than the size of the source volume to that size (--grow-to-source-size).
	GrowToSourceSize bool
}

// CheckClone returns the content source for a clone, or an error if the clone is not possible now. The error has no outcome, and a later call
// may succeed.
func CheckClone(f CloneFacts) (Content, error) {
	if err := checkClone(f); err != nil {
		return Content{}, withSource(f.Reference, err)
	}
	minBytes, _ := RequestBytes(f.Claim)
	if f.GrowToSourceSize {
		minBytes = max(minBytes, inBytes(f.SourcePV.Spec.Capacity.Storage()))
	}
	return Content{
		VolumeContentSource: &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Volume{
			Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: f.SourcePV.Spec.CSI.VolumeHandle},
		}},
		MinBytes: minBytes,
	}, nil
}

// checkClone returns an error if the clone is not possible. Users know the order of the errors, and each case relies on those before it.
func checkClone(f CloneFacts) error {
	source := f.Source
	requested := inBytes(f.Claim.Spec.Resources.Requests.Storage())
	switch {
	case source == nil:
		return fmt.Errorf("get PVC %s in namespace %s: %w", f.Reference.Name, f.Reference.Namespace, readError(f.ReadErr))
	case source.Status.Phase != corev1.ClaimBound:
		return fmt.Errorf("the PVC DataSource %s must have a status of Bound, got %q", source.Name, source.Status.Phase)
	// With the finalizer the source waits for this clone, so the clone must not wait for the source.
	case source.DeletionTimestamp != nil && !slices.Contains(source.Finalizers, wellknown.FinalizerCloneSource):
		return fmt.Errorf("the PVC DataSource %s is currently being deleted", source.Name)
	case source.Spec.StorageClassName == nil:
		return fmt.Errorf("the source PVC (%s) storageclass cannot be empty: spec.storageClassName is not set", source.Name)
	case f.Claim.Spec.StorageClassName == nil:
		return fmt.Errorf("the requested PVC (%s) storageclass cannot be empty: spec.storageClassName is not set", f.Claim.Name)
	case !f.GrowToSourceSize && requested < inBytes(source.Spec.Resources.Requests.Storage()):
		return fmt.Errorf("new PVC request must be greater than or equal in size to the specified PVC data source, requested %d but source is %d: %s",
			requested, inBytes(source.Spec.Resources.Requests.Storage()), hint.RecreateWith(f.sourceBytes()))
	case source.Spec.VolumeName == "":
		return fmt.Errorf("volume name is empty in source PVC %s", source.Name)
	}
	if err := checkSourceVolume(f); err != nil {
		return fmt.Errorf("claim in dataSource not bound or invalid: %w", err)
	}

	from := modeOf(f.SourcePV.Spec.VolumeMode)
	to := modeOf(f.Claim.Spec.VolumeMode)
	if from != to {
		return fmt.Errorf("the source PVC %s has volume mode %s, which must be the same as the requested volume mode %s", source.Name, from, to)
	}
	return nil
}

// sourceBytes returns the size that a clone needs. The driver may have rounded up the source's request.
func (f CloneFacts) sourceBytes() int64 {
	requested, _ := RequestBytes(f.Source)
	if f.SourcePV == nil {
		return requested
	}
	return max(requested, inBytes(f.SourcePV.Spec.Capacity.Storage()))
}

// checkSourceVolume returns an error if the volume of the source cannot be cloned.
func checkSourceVolume(f CloneFacts) error {
	pv := f.SourcePV
	if pv == nil {
		return fmt.Errorf("get its PersistentVolume %s: %w", f.Source.Spec.VolumeName, readError(f.ReadErr))
	}
	csi := pv.Spec.CSI
	ref := pv.Spec.ClaimRef
	switch {
	case csi == nil:
		return fmt.Errorf("its PersistentVolume %s is not a CSI volume", pv.Name)
	case csi.Driver != f.DriverName:
		return fmt.Errorf("its PersistentVolume %s is handled by driver %q, but the requested StorageClass uses %q", pv.Name, csi.Driver, f.DriverName)
	case ref == nil:
		return fmt.Errorf("its PersistentVolume %s has no claimRef", pv.Name)
	case ref.UID != f.Source.UID || ref.Namespace != f.Source.Namespace || ref.Name != f.Source.Name:
		return fmt.Errorf("its PersistentVolume %s is bound to a different claim", pv.Name)
	case pv.Status.Phase != corev1.VolumeBound:
		return fmt.Errorf("its PersistentVolume %s is in phase %q instead of Bound", pv.Name, pv.Status.Phase)
	}
	return nil
}
