package source

import (
	"fmt"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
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
	// SourcePV is the PersistentVolume of Source. It is nil in the same cases.
	SourcePV *corev1.PersistentVolume
	// ReadErr is why Source or else SourcePV could not be read. It is nil if the object doesn't exist.
	ReadErr error
	// DriverName is the driver that the source volume must belong to: the provisioner of the
	// claim's class, or the CSI driver that replaces it.
	DriverName string
	// OutstandingCreate says that the driver may already be creating this clone.
	//
	// Deprecated: It is not needed. A terminating source can be cloned whenever it has the finalizer.
	OutstandingCreate bool
	// GrowToSourceSize raises a smaller request to the size of the source volume
	// (--grow-to-source-size).
	GrowToSourceSize bool
}

// CheckClone returns the content source for a clone, or an error if the clone is not possible now.
// A later call may succeed. The error is not classified with an outcome.Outcome.
func CheckClone(facts CloneFacts) (Content, error) {
	if err := checkClone(facts); err != nil {
		return Content{}, withSource(facts.Reference, err)
	}

	minBytes, _ := RequestBytes(facts.Claim)
	if facts.GrowToSourceSize {
		minBytes = max(minBytes, inBytes(facts.SourcePV.Spec.Capacity.Storage()))
	}
	return Content{
		VolumeContentSource: &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Volume{
			Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: facts.SourcePV.Spec.CSI.VolumeHandle},
		}},
		MinBytes: minBytes,
	}, nil
}

// checkClone returns an error if the clone is not possible. The order of the checks matters: users
// are familiar with it, and each check relies on those before it.
func checkClone(facts CloneFacts) error {
	source := facts.Source
	requested := inBytes(facts.Claim.Spec.Resources.Requests.Storage())
	switch {
	case source == nil:
		return fmt.Errorf("get PVC %s in namespace %s: %w",
			facts.Reference.Name, facts.Reference.Namespace, readError(facts.ReadErr))
	case source.Status.Phase != corev1.ClaimBound:
		return fmt.Errorf("the PVC DataSource %s must have a status of Bound, got %q", source.Name, source.Status.Phase)
	// A source with the finalizer waits for this clone, so the clone must not wait for the source.
	case source.DeletionTimestamp != nil && !slices.Contains(source.Finalizers, wellknown.FinalizerCloneSource):
		return fmt.Errorf("the PVC DataSource %s is currently being deleted", source.Name)
	case source.Spec.StorageClassName == nil:
		return fmt.Errorf("the source PVC (%s) storageclass cannot be empty: spec.storageClassName is not set",
			source.Name)
	case facts.Claim.Spec.StorageClassName == nil:
		return fmt.Errorf("the requested PVC (%s) storageclass cannot be empty: spec.storageClassName is not set",
			facts.Claim.Name)
	case !facts.GrowToSourceSize && requested < inBytes(source.Spec.Resources.Requests.Storage()):
		return fmt.Errorf(
			"new PVC request must be greater than or equal in size to the specified PVC data source, requested %d but source is %d: %s",
			requested, inBytes(source.Spec.Resources.Requests.Storage()), hint.RecreateWith(facts.sourceBytes()))
	case source.Spec.VolumeName == "":
		return fmt.Errorf("volume name is empty in source PVC %s", source.Name)
	}

	if err := checkSourceVolume(facts); err != nil {
		return fmt.Errorf("claim in dataSource not bound or invalid: %w", err)
	}

	from := modeOf(facts.SourcePV.Spec.VolumeMode)
	to := modeOf(facts.Claim.Spec.VolumeMode)
	if from != to {
		return fmt.Errorf("the source PVC %s has volume mode %s, which must be the same as the requested volume mode %s",
			source.Name, from, to)
	}
	return nil
}

// sourceBytes returns the size that a clone needs. That can exceed the source's request, because
// the driver may have rounded it up.
func (f CloneFacts) sourceBytes() int64 {
	requested, _ := RequestBytes(f.Source)
	if f.SourcePV == nil {
		return requested
	}
	return max(requested, inBytes(f.SourcePV.Spec.Capacity.Storage()))
}

// checkSourceVolume returns an error if the volume of the source cannot be cloned.
func checkSourceVolume(facts CloneFacts) error {
	pv := facts.SourcePV
	if pv == nil {
		return fmt.Errorf("get its PersistentVolume %s: %w", facts.Source.Spec.VolumeName, readError(facts.ReadErr))
	}

	csi := pv.Spec.CSI
	ref := pv.Spec.ClaimRef
	switch {
	case csi == nil:
		return fmt.Errorf("its PersistentVolume %s is not a CSI volume", pv.Name)
	case csi.Driver != facts.DriverName:
		return fmt.Errorf("its PersistentVolume %s is handled by driver %q, but the requested StorageClass uses %q",
			pv.Name, csi.Driver, facts.DriverName)
	case ref == nil:
		return fmt.Errorf("its PersistentVolume %s has no claimRef", pv.Name)
	case ref.UID != facts.Source.UID || ref.Namespace != facts.Source.Namespace || ref.Name != facts.Source.Name:
		return fmt.Errorf("its PersistentVolume %s is bound to a different claim", pv.Name)
	case pv.Status.Phase != corev1.VolumeBound:
		return fmt.Errorf("its PersistentVolume %s is in phase %q instead of Bound", pv.Name, pv.Status.Phase)
	}
	return nil
}
