package lookup

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/nodecache"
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
// why that is not known yet. The source of a clone is read from the API server only if the caches can't
// tell, so the source's own node sends no request.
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
	f.SourcePV, f.ContentErr = r.pvOfClaim(ctx, types.NamespacedName{Namespace: f.Source.Namespace, Name: f.Source.Name})
	if r.translateSource(f); f.SourcePV == nil {
		return cmp.Or(f.ContentErr, errors.New("it is not found, or not bound yet"))
	}
	if err := r.readReach(ctx, f); err != nil {
		f.SourceOutOfReach = true // a node that cannot tell does not go first
	}
	return nil
}

// pvOfClaim returns the PV of the PVC with that name, or nil if that PVC is missing or has none.
func (r *Reader) pvOfClaim(ctx context.Context, name types.NamespacedName) (*corev1.PersistentVolume, error) {
	scope := nodecache.Of(r.Cache)
	if scope == nil {
		if claim := r.Cache.Claim(name.Namespace, name.Name); claim != nil {
			return r.Cache.PV(claim.Spec.VolumeName), nil
		}
		return nil, nil //nolint:nilnil // The PVC does not exist.
	}
	if pv, known := scope.PVOfClaim(name); known {
		return pv, nil
	}

	claim, err := getNamedClaim(ctx, r.Client, name.Namespace, name.Name)
	if claim == nil || claim.Spec.VolumeName == "" {
		return nil, err
	}
	pv, err := r.PV(ctx, claim.Spec.VolumeName)
	if pv != nil && r.HandleOf(pv) == "" {
		// No node can clone the volume of another driver. Without a place, any may take the PVC and say so.
		pv.Spec.NodeAffinity = nil
	}
	return pv, err
}
