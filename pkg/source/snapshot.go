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

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// ErrSnapshotsNotServed is the ReadErr if the CRDs of snapshots are not installed.
var ErrSnapshotsNotServed = errors.New("the API server does not serve VolumeSnapshot (snapshot.storage.k8s.io/v1)")

// SnapshotFacts has the objects and settings that a restore depends on. They are read-only.
type SnapshotFacts struct {
	// Claim is the new claim. Required.
	Claim *corev1.PersistentVolumeClaim
	// Source is the result of Of for the claim.
	Source Reference
	// ClassName is the name of the claim's class, for error messages.
	ClassName string
	// DriverName is the required driver of the content: the provisioner of the class, or the CSI driver that replaces it.
	DriverName string
	// Snapshot is the source, Content the object that it is bound to; nil if it does not exist or could not be read.
	Snapshot *snapv1.VolumeSnapshot
	Content  *snapv1.VolumeSnapshotContent
	// ReadErr is why the first of them that is nil could not be read; nil if it does not exist.
	ReadErr error
	// PreventModeConversion forbids to change the volume mode without permission (--prevent-volume-mode-conversion).
	PreventModeConversion bool
	// GrowToSourceSize raises a request that is less than the size of the snapshot to that size (--grow-to-source-size).
	GrowToSourceSize bool
}

// CheckSnapshot returns the content source for a restore, or an error if the restore is not possible now. The error has no outcome, and a later
// call may succeed.
func CheckSnapshot(f SnapshotFacts) (Content, error) {
	if err := checkSnapshot(f); err != nil {
		return Content{}, withSource(f.Source, err)
	}
	minBytes, _ := RequestBytes(f.Claim)
	if size := f.Snapshot.Status.RestoreSize; f.GrowToSourceSize && size != nil {
		minBytes = max(minBytes, inBytes(size))
	}
	return Content{
		VolumeContentSource: &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Snapshot{
			Snapshot: &csi.VolumeContentSource_SnapshotSource{SnapshotId: *f.Content.Status.SnapshotHandle},
		}},
		MinBytes: minBytes,
	}, nil
}

// checkSnapshot returns an error if the restore is not possible. Users know the order of the errors, and each case relies on those before it.
func checkSnapshot(f SnapshotFacts) error {
	snapshot := f.Snapshot
	switch {
	case snapshot == nil:
		return fmt.Errorf("get snapshot %s/%s: %w", f.Source.Namespace, f.Source.Name, readError(f.ReadErr))
	case snapshot.DeletionTimestamp != nil && !outlastsRestore(f):
		return fmt.Errorf("snapshot %s is currently being deleted", snapshot.Name)
	case snapshot.Status == nil || snapshot.Status.BoundVolumeSnapshotContentName == nil:
		return fmt.Errorf("snapshot %s not bound", snapshot.Name)
	case f.Content == nil:
		return fmt.Errorf("get snapshotcontent %s of snapshot %s: %w", *snapshot.Status.BoundVolumeSnapshotContentName, snapshot.Name, readError(f.ReadErr))
	}
	if err := checkContent(f); err != nil {
		return err
	}
	if size := snapshot.Status.RestoreSize; size != nil {
		switch requested, ok := RequestBytes(f.Claim); {
		case !ok:
			return fmt.Errorf("PVC %s/%s requests no capacity", f.Claim.Namespace, f.Claim.Name)
		case !f.GrowToSourceSize && requested < inBytes(size):
			return fmt.Errorf("requested volume size %d is less than the size %d for the source snapshot %s: %s",
				requested, inBytes(size), snapshot.Name, hint.RecreateWith(inBytes(size)))
		}
	}
	return checkMode(f)
}

// outlastsRestore reports whether a snapshot that is being deleted may still be restored.
func outlastsRestore(f SnapshotFacts) bool {
	// With the finalizer it is the source of a restore that has begun and may finish.
	protected := slices.Contains(f.Snapshot.Finalizers, wellknown.FinalizerSnapshotSource)
	// The snapshot controller keeps the data for such a claim. If the claim were refused, each would wait for the other.
	awaited := f.Claim.Namespace == f.Snapshot.Namespace && Pending(f.Claim)
	if !protected && !awaited {
		return false
	}
	if f.Content == nil {
		return f.ReadErr != nil // a later check reports that error
	}
	// The content's annotation volumesnapshot-being-deleted does not count: the snapshot controller also sets it while
	// it keeps the data for a Pending claim.
	return f.Content.DeletionTimestamp == nil
}

// checkContent returns an error if the content of the snapshot cannot be restored.
func checkContent(f SnapshotFacts) error {
	snapshot := f.Snapshot
	content := f.Content
	ref := f.Content.Spec.VolumeSnapshotRef
	switch {
	case ref.UID != snapshot.UID || ref.Namespace != snapshot.Namespace || ref.Name != snapshot.Name:
		return fmt.Errorf("snapshotcontent %s for snapshot %s is bound to a different snapshot", content.Name, snapshot.Name)
	case content.Spec.Driver != f.DriverName:
		return fmt.Errorf("snapshotcontent %s for snapshot %s is not handled by CSI driver %q of StorageClass %s but by %q",
			content.Name, snapshot.Name, f.DriverName, f.ClassName, content.Spec.Driver)
	case !ptr.Deref(snapshot.Status.ReadyToUse, false):
		return fmt.Errorf("snapshot %s is not Ready", snapshot.Name)
	case content.Status == nil || ptr.Deref(content.Status.SnapshotHandle, "") == "":
		return fmt.Errorf("snapshot handle of snapshot %s is not available in snapshotcontent %s", snapshot.Name, content.Name)
	}
	return nil
}

// checkMode returns an error if the claim changes the volume mode without permission. Otherwise a user could write a block device and have the
// kernel mount it as a file system.
func checkMode(f SnapshotFacts) error {
	from := f.Content.Spec.SourceVolumeMode
	to := f.Claim.Spec.VolumeMode
	if !f.PreventModeConversion || from == nil || to == nil || *from == *to {
		return nil
	}
	value, found := f.Content.Annotations[wellknown.AnnAllowVolumeModeChange]
	allowed, err := strconv.ParseBool(value)
	var why error
	switch {
	case !found:
		why = errors.New("annotation is not present")
	case err != nil:
		why = fmt.Errorf("annotation is not a boolean: %w", err)
	case !allowed:
		why = errors.New("annotation is set to false")
	default:
		return nil
	}
	// End-to-end tests of drivers match the text up to "do so" in events.
	return fmt.Errorf("requested volume %s/%s modifies the mode of the source volume but does not have permission to do so: on snapshotcontent %s the %s %w",
		f.Claim.Namespace, f.Claim.Name, f.Content.Name, wellknown.AnnAllowVolumeModeChange, why)
}
