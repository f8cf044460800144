package lookup

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/optional"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
)

// readReach sets SourceOutOfReach. After an error that is not known.
func (r *Reader) readReach(ctx context.Context, f *provisioning.Facts) error {
	nodes, ok := r.Topologies.(optional.NodeLabels)
	if !ok || f.SelectedNode == "" || f.SourcePV == nil || f.SourcePV.Spec.NodeAffinity == nil {
		return nil
	}
	reaches, err := nodes.Reaches(ctx, f.SelectedNode, f.SourcePV.Spec.NodeAffinity)
	f.SourceOutOfReach = err == nil && !reaches
	return err
}

// LocateSource returns where the data source of the claim is, as seen from this node in node deployment. The error says
// why that is not known yet. The source of a clone is read from the caches, because all nodes ask.
func (r *Reader) LocateSource(ctx context.Context, claim *corev1.PersistentVolumeClaim) (provisioning.SourcePlace, error) {
	f := provisioning.Facts{Claim: claim, SelectedNode: r.Node}
	f.Source, f.SourceErr = source.Of(claim, r.Settings.CrossNamespace)
	if hasPlace := f.Source.Kind == source.Snapshot || f.Source.Kind == source.Claim && r.Topologies != nil; !hasPlace || f.SourceErr != nil {
		return provisioning.SourcePlace{}, nil //nolint:nilerr // the owner reports an invalid reference
	}
	if err := r.readPlace(ctx, &f); err != nil {
		return provisioning.SourcePlace{}, fmt.Errorf("no node takes the PVC until it is known where its data source %s %s/%s is: %w",
			f.Source.KindName, f.Source.Namespace, f.Source.Name, err)
	}
	return f.SourcePlace(), nil
}

// readPlace reads the facts that Facts.SourcePlace needs.
func (r *Reader) readPlace(ctx context.Context, f *provisioning.Facts) error {
	if granted, err := r.isGranted(f); !granted {
		return cmp.Or(err, errors.New("no ReferenceGrant allows its use"))
	}
	if f.Source.Kind == source.Snapshot {
		if r.readSnapshot(ctx, f); f.Content == nil {
			return cmp.Or(f.ContentErr, errors.New("it is not found, or has no content yet"))
		}
		return nil
	}
	if claim := r.Cache.Claim(f.Source.Namespace, f.Source.Name); claim != nil {
		f.SourcePV = r.Cache.PV(claim.Spec.VolumeName)
	}
	if r.translateSource(f); f.SourcePV == nil {
		return cmp.Or(f.ContentErr, errors.New("it is not found, or not bound yet"))
	}
	if err := r.readReach(ctx, f); err != nil {
		f.SourceOutOfReach = true // a node that cannot tell does not go first
	}
	return nil
}
