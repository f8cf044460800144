package lookup

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// Facts gathers what provisioning.MakePlan needs to build the CreateVolume request for the claim,
// such as its data source and topology. Each object is read once. Errors are returned in the fields
// of the result, such as SourceErr.
func (r *Reader) Facts(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, where provisioning.Placement,
) provisioning.PlanFacts {
	facts := r.cachedFacts(claim, class, where)
	if facts.TranslateErr != nil || facts.SourceErr != nil {
		return facts
	}

	r.readSource(ctx, &facts)
	// Read the VolumeAttributesClass if the feature is enabled and the claim names one, unless the
	// claim is left to a volume populator.
	if name := claim.Spec.VolumeAttributesClassName; facts.VACEnabled && name != nil && *name != "" &&
		facts.Source.Kind != source.Populator {
		facts.VAC, facts.VACErr = cluster.GetAttributesClass(ctx, r.Client, *name)
	}

	r.readTopology(ctx, &facts, where)
	// If the check fails, assume that the selected node can reach the data source.
	_ = r.checkSourceReach(ctx, &facts)
	return facts
}

// ServedClass returns the cached StorageClass, or nil if it is missing or names another driver.
func (r *Reader) ServedClass(name string) *storagev1.StorageClass {
	if class := r.Cache.Class(name); class != nil && r.Settings.Serves(class.Provisioner) {
		return class
	}
	return nil
}

// CapacityFacts is like Facts, but reads only what provisioning.CapacityRequest needs.
func (r *Reader) CapacityFacts(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, where provisioning.Placement,
) provisioning.PlanFacts {
	facts := r.cachedFacts(claim, class, where)
	if r.Settings.GrowToSourceSize && facts.SourceErr == nil {
		r.readSource(ctx, &facts)
	}
	r.readTopology(ctx, &facts, where)
	return facts
}

// cachedFacts returns the facts that are known without a request to the API server.
func (r *Reader) cachedFacts(
	claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, where provisioning.Placement,
) provisioning.PlanFacts {
	facts := provisioning.PlanFacts{
		Claim:        claim,
		Class:        class,
		SelectedNode: where.Node,
		VACEnabled:   r.VACEnabled != nil && r.VACEnabled(),
		Outstanding:  where.Outstanding,
		ExistingPV:   r.ExistingPV(claim),
	}
	facts.Translated, facts.TranslateErr = r.Settings.TranslateClass(class, r.Translator)
	facts.Source, facts.SourceErr = source.Of(claim, r.Settings.CrossNamespace)
	return facts
}

// readTopology sets facts.Requirement. For a clone, it considers the node affinity of the source
// volume only if readSource was called first.
func (r *Reader) readTopology(ctx context.Context, facts *provisioning.PlanFacts, where provisioning.Placement) {
	if r.Topologies == nil || facts.TranslateErr != nil {
		return
	}
	request := r.Settings.TopologyRequest(facts.Claim, facts.Translated, where)
	if facts.SourcePV != nil {
		request.Near = facts.SourcePV.Spec.NodeAffinity
	}
	facts.Requirement, facts.RequirementErr = r.Topologies.Require(ctx, request)
}

// isGranted reports whether the data source needs no ReferenceGrant or has one.
func (r *Reader) isGranted(facts *provisioning.PlanFacts) (bool, error) {
	if !facts.Source.NeedsGrant(facts.Claim.Namespace) {
		return true, nil
	}
	grants, err := r.Cache.Grants(facts.Source.Namespace)
	return err == nil && source.Granted(facts.Source, facts.Claim.Namespace, grants), err
}

// readSource reads the data source, unless a required ReferenceGrant is missing or unreadable.
func (r *Reader) readSource(ctx context.Context, facts *provisioning.PlanFacts) {
	if facts.Granted, facts.GrantErr = r.isGranted(facts); !facts.Granted {
		return
	}
	switch facts.Source.Kind {
	case source.None, source.Populator:
		// The driver copies nothing for these claims, so there is nothing to read.
	case source.Snapshot:
		r.readSnapshot(ctx, facts)
	case source.Claim:
		r.readSourceClaim(ctx, facts)
	}
}

// readSnapshot reads the source VolumeSnapshot and, if it is bound, its VolumeSnapshotContent.
func (r *Reader) readSnapshot(ctx context.Context, facts *provisioning.PlanFacts) {
	snapshots := r.Snapshots.SnapshotV1()
	facts.Snapshot, facts.ContentErr = snapshotOrNil(
		snapshots.VolumeSnapshots(facts.Source.Namespace).Get(ctx, facts.Source.Name, metav1.GetOptions{}))

	if facts.Snapshot != nil && facts.Snapshot.Status != nil &&
		facts.Snapshot.Status.BoundVolumeSnapshotContentName != nil {
		facts.Content, facts.ContentErr = snapshotOrNil(snapshots.VolumeSnapshotContents().Get(
			ctx, *facts.Snapshot.Status.BoundVolumeSnapshotContentName, metav1.GetOptions{}))
	}
}

// readSourceClaim reads the claim that is to be cloned and, if it has one, its PersistentVolume.
func (r *Reader) readSourceClaim(ctx context.Context, facts *provisioning.PlanFacts) {
	facts.SourceClaim = r.Cache.Claim(facts.Source.Namespace, facts.Source.Name)
	if facts.SourceClaim == nil {
		// The cache may not have the claim yet, so ask the API server.
		facts.SourceClaim, facts.ContentErr = objectOrNil(
			r.Client.CoreV1().PersistentVolumeClaims(facts.Source.Namespace).
				Get(ctx, facts.Source.Name, metav1.GetOptions{}))
	}

	if facts.SourceClaim != nil && facts.SourceClaim.Spec.VolumeName != "" {
		facts.SourcePV, facts.ContentErr = objectOrNil(r.Client.CoreV1().PersistentVolumes().Get(
			ctx, facts.SourceClaim.Spec.VolumeName, metav1.GetOptions{}))
	}
	r.translateSource(facts)
}

// translateSource replaces a PersistentVolume of an in-tree plugin with its CSI form.
func (r *Reader) translateSource(facts *provisioning.PlanFacts) {
	pv := facts.SourcePV
	if pv == nil || pv.Spec.CSI != nil || r.Translator == nil || !r.Translator.IsMigratable(pv) {
		return
	}
	var err error
	if facts.SourcePV, err = r.Translator.TranslateToCSI(pv); err != nil {
		facts.SourcePV = nil
		facts.ContentErr = fmt.Errorf("translate it to CSI: %w", err)
	}
}

// snapshotOrNil is like objectOrNil, but for VolumeSnapshots and their contents. The API server also
// answers NotFound if their CRDs are not installed, which must not be taken for a missing object.
func snapshotOrNil[T any](object *T, err error) (*T, error) {
	if apierr.NotServed(err) {
		return nil, source.ErrSnapshotsNotServed
	}
	return objectOrNil(object, err)
}

// RequestFacts returns the cached objects that the DeleteVolume request depends on. It leaves out
// the other volumes that may share the data.
func (r *Reader) RequestFacts(pv *corev1.PersistentVolume) provisioning.DeletionFacts {
	facts := provisioning.DeletionFacts{PV: pv, Node: r.Node, NodeTopology: r.NodeTopology}
	if name := volume.DeletionClass(pv); name != "" {
		facts.Class = r.Cache.Class(name)
	}
	if claim := pv.Spec.ClaimRef; claim != nil {
		facts.Claim = r.Cache.Claim(claim.Namespace, claim.Name)
	}
	return facts
}
