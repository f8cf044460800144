package source

import (
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/container-storage-interface/spec/lib/go/csi"
	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// ErrSnapshotsNotServed means that a VolumeSnapshot can't be read because its CRDs are not installed.
var ErrSnapshotsNotServed = errors.New("the API server does not serve VolumeSnapshot (snapshot.storage.k8s.io/v1)")

// SnapshotFacts has the objects and settings that determine whether a claim can be restored from a
// VolumeSnapshot. The objects are read-only.
type SnapshotFacts struct {
	// Claim is the new claim. It is required.
	Claim *corev1.PersistentVolumeClaim
	// Source is the data source of Claim, as Of returns it.
	Source Reference
	// ClassName is the name of the claim's class, for error messages.
	ClassName string
	// DriverName is the driver that Content must belong to: the provisioner of the claim's class,
	// or the CSI driver that replaces it.
	DriverName string

	// Snapshot is the source. It is nil if it does not exist or could not be read.
	Snapshot *snapv1.VolumeSnapshot
	// Content is the object that Snapshot is bound to, or nil if it does not exist or could not be read.
	Content *snapv1.VolumeSnapshotContent
	// ReadErr is the error from reading Snapshot or, if Snapshot was found, from reading Content. It
	// is nil if the object merely doesn't exist.
	ReadErr error

	// PreventModeConversion forbids a change of the volume mode, unless an annotation on Content
	// allows it (--prevent-volume-mode-conversion).
	PreventModeConversion bool
	// GrowToSourceSize raises a smaller request to the size of the snapshot (--grow-to-source-size).
	GrowToSourceSize bool
}

// CheckSnapshot returns the content source for a restore, or an error if the restore is not
// possible now. A later call may succeed. The error is not classified with an outcome.Outcome.
func CheckSnapshot(facts SnapshotFacts) (Content, error) {
	if err := validateRestore(facts); err != nil {
		return Content{}, withSource(facts.Source, err)
	}

	// RequestBytes returns 0 if the claim requests no storage, which is not an error here.
	minBytes, _ := RequestBytes(facts.Claim)
	if size := facts.Snapshot.Status.RestoreSize; facts.GrowToSourceSize && size != nil {
		minBytes = max(minBytes, size.Value())
	}
	return Content{
		VolumeContentSource: &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Snapshot{
			Snapshot: &csi.VolumeContentSource_SnapshotSource{SnapshotId: *facts.Content.Status.SnapshotHandle},
		}},
		MinBytes: minBytes,
	}, nil
}

// validateRestore returns an error if the restore is not possible. Don't reorder the checks: each
// relies on the earlier ones, and the order decides which error users see if several checks fail.
// Users are familiar with this order.
func validateRestore(facts SnapshotFacts) error {
	snapshot := facts.Snapshot
	switch {
	case snapshot == nil:
		return fmt.Errorf("get snapshot %s/%s: %w", facts.Source.Namespace, facts.Source.Name, readError(facts.ReadErr))
	case snapshot.DeletionTimestamp != nil && !isRestorableWhileDeleting(facts):
		return fmt.Errorf("snapshot %s is currently "+hint.SourceDeleted, snapshot.Name)
	case snapshot.Status == nil || snapshot.Status.BoundVolumeSnapshotContentName == nil:
		return fmt.Errorf("snapshot %s not bound", snapshot.Name)
	case facts.Content == nil:
		return fmt.Errorf("get snapshotcontent %s of snapshot %s: %w",
			*snapshot.Status.BoundVolumeSnapshotContentName, snapshot.Name, readError(facts.ReadErr))
	}

	if err := checkContent(facts); err != nil {
		return err
	}

	if size := snapshot.Status.RestoreSize; size != nil {
		switch requested, hasRequest := RequestBytes(facts.Claim); {
		case !hasRequest:
			return fmt.Errorf("PVC %s/%s requests no capacity", facts.Claim.Namespace, facts.Claim.Name)
		case !facts.GrowToSourceSize && requested < size.Value():
			return fmt.Errorf("requested volume size %d is less than the size %d for the source snapshot %s: %s",
				requested, size.Value(), snapshot.Name, hint.RecreateWith(size.Value()))
		}
	}
	return checkMode(facts)
}

// isRestorableWhileDeleting reports whether a snapshot that is being deleted may still be restored.
func isRestorableWhileDeleting(facts SnapshotFacts) bool {
	// The finalizer shows that a restore from this snapshot has begun, and that restore may finish.
	hasFinalizer := slices.Contains(facts.Snapshot.Finalizers, wellknown.FinalizerSnapshotSource)
	// The snapshot controller keeps the data for a Pending claim in the snapshot's namespace. If
	// that claim were refused, the claim and the snapshot would wait for each other.
	isKeptForClaim := facts.Claim.Namespace == facts.Snapshot.Namespace && Pending(facts.Claim)
	if !hasFinalizer && !isKeptForClaim {
		return false
	}

	if facts.Content == nil {
		// If the content could not be read, let a later check report that error.
		return facts.ReadErr != nil
	}
	// The content's volumesnapshot-being-deleted annotation does not count, because the snapshot
	// controller also sets it while it keeps the data for a Pending claim.
	return facts.Content.DeletionTimestamp == nil
}

// checkContent returns an error if the content of the snapshot cannot be restored.
func checkContent(facts SnapshotFacts) error {
	snapshot := facts.Snapshot
	content := facts.Content
	ref := facts.Content.Spec.VolumeSnapshotRef
	switch {
	case ref.UID != snapshot.UID || ref.Namespace != snapshot.Namespace || ref.Name != snapshot.Name:
		return fmt.Errorf("snapshotcontent %s for snapshot %s is bound to a different snapshot",
			content.Name, snapshot.Name)
	case content.Spec.Driver != facts.DriverName:
		return fmt.Errorf("snapshotcontent %s for snapshot %s is not "+hint.SourceHandledBy+" CSI driver %q of StorageClass %s but by %q",
			content.Name, snapshot.Name, facts.DriverName, facts.ClassName, content.Spec.Driver)
	case !ptr.Deref(snapshot.Status.ReadyToUse, false):
		return fmt.Errorf("snapshot %s is not Ready", snapshot.Name)
	case content.Status == nil || ptr.Deref(content.Status.SnapshotHandle, "") == "":
		return fmt.Errorf("snapshot handle of snapshot %s is not available in snapshotcontent %s",
			snapshot.Name, content.Name)
	}
	return nil
}

// checkMode returns an error if the claim changes the volume mode without permission. Such a change
// lets a user write arbitrary data to a block device, and have the kernel mount it as a file system.
func checkMode(facts SnapshotFacts) error {
	sourceMode := facts.Content.Spec.SourceVolumeMode
	requestedMode := facts.Claim.Spec.VolumeMode
	if !facts.PreventModeConversion || sourceMode == nil || requestedMode == nil || *sourceMode == *requestedMode {
		return nil
	}

	value, found := facts.Content.Annotations[wellknown.AnnAllowVolumeModeChange]
	allowed, err := strconv.ParseBool(value)
	var cause error
	switch {
	case !found:
		cause = errors.New("annotation is not present")
	case err != nil:
		cause = fmt.Errorf("annotation is not a boolean: %w", err)
	case !allowed:
		cause = errors.New("annotation is set to false")
	default:
		return nil
	}

	// End-to-end tests of drivers match the text up to "do so" in events.
	return fmt.Errorf(
		"requested volume %s/%s "+hint.SourceModeModified+" of the source volume "+
			"but does not have permission to do so: on snapshotcontent %s the %s %w",
		facts.Claim.Namespace, facts.Claim.Name, facts.Content.Name, wellknown.AnnAllowVolumeModeChange, cause)
}
