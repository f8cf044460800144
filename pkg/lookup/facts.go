package lookup

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/attributesclass"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Facts returns the objects that the plan for the claim depends on. Each object is read once.
func (r *Reader) Facts(ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, where provisioning.Placement) provisioning.Facts {
	f := r.cachedFacts(claim, class, where)
	if f.TranslateErr != nil || f.SourceErr != nil {
		return f
	}
	r.readSource(ctx, &f)
	if name := claim.Spec.VolumeAttributesClassName; f.VACEnabled && name != nil && *name != "" && f.Source.Kind != source.Populator {
		f.VAC, f.VACErr = attributesclass.Get(ctx, r.Client, *name)
	}
	r.readTopology(ctx, &f, where)
	_ = r.readReach(ctx, &f) // after an error the node counts as one that reaches the source
	return f
}

// ServedClass returns the cached StorageClass with that name; nil if it does not exist or names another driver.
func (r *Reader) ServedClass(name string) *storagev1.StorageClass {
	if class := r.Cache.Class(name); class != nil && r.Settings.Serves(class.Provisioner) {
		return class
	}
	return nil
}

// CapacityFacts returns the Facts that provisioning.CapacityRequest needs, with fewer requests.
func (r *Reader) CapacityFacts(ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, where provisioning.Placement) provisioning.Facts {
	f := r.cachedFacts(claim, class, where)
	if r.Settings.GrowToSourceSize && f.SourceErr == nil {
		r.readSource(ctx, &f)
	}
	r.readTopology(ctx, &f, where)
	return f
}

// cachedFacts returns the facts that need no requests.
func (r *Reader) cachedFacts(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, where provisioning.Placement) provisioning.Facts {
	f := provisioning.Facts{
		Claim:        claim,
		Class:        class,
		SelectedNode: where.Node,
		VACEnabled:   r.VACEnabled != nil && r.VACEnabled(),
		Outstanding:  where.Outstanding,
		ExistingPV:   r.ExistingPV(claim),
	}
	f.Translated, f.TranslateErr = r.Settings.TranslateClass(class, r.Translator)
	f.Source, f.SourceErr = source.Of(claim, r.Settings.CrossNamespace)
	return f
}

func (r *Reader) readTopology(ctx context.Context, f *provisioning.Facts, where provisioning.Placement) {
	if r.Topologies == nil || f.TranslateErr != nil {
		return
	}
	request := r.Settings.TopologyRequest(f.Claim, f.Translated, where)
	if f.SourcePV != nil {
		request.Near = f.SourcePV.Spec.NodeAffinity
	}
	f.Requirement, f.RequirementErr = r.Topologies.Require(ctx, request)
}

// isGranted reports whether the data source needs no ReferenceGrant or has one.
func (r *Reader) isGranted(f *provisioning.Facts) (bool, error) {
	if !f.Source.NeedsGrant(f.Claim.Namespace) {
		return true, nil
	}
	grants, err := r.Cache.Grants(f.Source.Namespace)
	return err == nil && source.Granted(f.Source, f.Claim.Namespace, grants), err
}

// readSource reads the data source if it may be used.
func (r *Reader) readSource(ctx context.Context, f *provisioning.Facts) {
	if f.Granted, f.GrantErr = r.isGranted(f); !f.Granted {
		return
	}
	switch f.Source.Kind {
	case source.None, source.Populator:
	case source.Snapshot:
		r.readSnapshot(ctx, f)
	case source.Claim:
		r.readSourceClaim(ctx, f)
	}
}

func (r *Reader) readSnapshot(ctx context.Context, f *provisioning.Facts) {
	snapshots := r.Snapshots.SnapshotV1()
	f.Snapshot, f.ContentErr = foundSnapshot(snapshots.VolumeSnapshots(f.Source.Namespace).Get(ctx, f.Source.Name, metav1.GetOptions{}))
	if f.Snapshot != nil && f.Snapshot.Status != nil && f.Snapshot.Status.BoundVolumeSnapshotContentName != nil {
		f.Content, f.ContentErr = foundSnapshot(snapshots.VolumeSnapshotContents().Get(ctx, *f.Snapshot.Status.BoundVolumeSnapshotContentName, metav1.GetOptions{}))
	}
}

func (r *Reader) readSourceClaim(ctx context.Context, f *provisioning.Facts) {
	f.SourceClaim = r.Cache.Claim(f.Source.Namespace, f.Source.Name)
	if f.SourceClaim == nil {
		// The cache may be out of date.
		f.SourceClaim, f.ContentErr = found(r.Client.CoreV1().PersistentVolumeClaims(f.Source.Namespace).Get(ctx, f.Source.Name, metav1.GetOptions{}))
	}
	if f.SourceClaim != nil && f.SourceClaim.Spec.VolumeName != "" {
		f.SourcePV, f.ContentErr = found(r.Client.CoreV1().PersistentVolumes().Get(ctx, f.SourceClaim.Spec.VolumeName, metav1.GetOptions{}))
	}
	r.translateSource(f)
}

// translateSource replaces a PersistentVolume of an in-tree plugin with its CSI form.
func (r *Reader) translateSource(f *provisioning.Facts) {
	pv := f.SourcePV
	if pv == nil || pv.Spec.CSI != nil || r.Translator == nil || !r.Translator.IsMigratable(pv) {
		return
	}
	var err error
	if f.SourcePV, err = r.Translator.TranslateToCSI(pv); err != nil {
		f.SourcePV = nil
		f.ContentErr = fmt.Errorf("translate it to CSI: %w", err)
	}
}

// foundSnapshot is found for VolumeSnapshots and their contents. The API server also answers NotFound if it does not serve these kinds.
func foundSnapshot[T any](object *T, err error) (*T, error) {
	if apierr.NotServed(err) {
		return nil, source.ErrSnapshotsNotServed
	}
	return found(object, err)
}

// RequestFacts returns the DeletionFacts that the DeleteVolume request depends on, without the other volumes.
func (r *Reader) RequestFacts(pv *corev1.PersistentVolume) provisioning.DeletionFacts {
	f := provisioning.DeletionFacts{PV: pv, Node: r.Node, NodeTopology: r.NodeTopology}
	if name := volume.DeletionClass(pv); name != "" {
		f.Class = r.Cache.Class(name)
	}
	if claim := pv.Spec.ClaimRef; claim != nil {
		f.Claim = r.Cache.Claim(claim.Namespace, claim.Name)
	}
	return f
}
