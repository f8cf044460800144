package lookup

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// checkSourceReach sets facts.SourceOutOfReach if the selected node does not satisfy the node affinity
// of the PersistentVolume to clone. After an error, the answer is unknown and the field is false.
func (r *Reader) checkSourceReach(ctx context.Context, facts *provisioning.PlanFacts) error {
	if r.Topologies == nil || facts.SelectedNode == "" || facts.SourcePV == nil || facts.SourcePV.Spec.NodeAffinity == nil {
		return nil
	}
	reaches, err := r.Topologies.Reaches(ctx, facts.SelectedNode, facts.SourcePV.Spec.NodeAffinity)
	facts.SourceOutOfReach = err == nil && !reaches
	return err
}

// LocateSource returns where the claim's data source is, and whether this node can reach it. It is
// for --node-deployment, where each node runs a sidecar, and the sidecars compete for a claim. An
// error says why the location is not known yet. The source of a clone is read from the API server
// only if the caches can't tell where it is, so the node that has the source sends no request.
func (r *Reader) LocateSource(
	ctx context.Context, claim *corev1.PersistentVolumeClaim,
) (provisioning.SourcePlace, error) {
	facts := provisioning.PlanFacts{Claim: claim, SelectedNode: r.Node}
	facts.Source, facts.SourceErr = source.Of(claim, r.Settings.CrossNamespace)
	// A snapshot can have a location. The source of a clone has one only if the driver has topology.
	if hasPlace := facts.Source.Kind == source.Snapshot ||
		facts.Source.Kind == source.Claim && r.Topologies != nil; !hasPlace || facts.SourceErr != nil {
		return provisioning.SourcePlace{}, nil //nolint:nilerr // The node that takes the claim reports SourceErr.
	}

	if err := r.readSourcePlace(ctx, &facts); err != nil {
		return provisioning.SourcePlace{}, fmt.Errorf(
			"no node takes the PVC until it is known where its data source %s %s/%s is: %w",
			facts.Source.KindName, facts.Source.Namespace, facts.Source.Name, err)
	}
	return facts.SourcePlace(), nil
}

// readSourcePlace reads the facts that PlanFacts.SourcePlace needs.
func (r *Reader) readSourcePlace(ctx context.Context, facts *provisioning.PlanFacts) error {
	if granted, err := r.isGranted(facts); !granted {
		return cmp.Or(err, errors.New("no ReferenceGrant allows its use"))
	}

	if facts.Source.Kind == source.Snapshot {
		if r.readSnapshot(ctx, facts); facts.Content == nil {
			return cmp.Or(facts.ContentErr, errors.New("it is not found, or has no content yet"))
		}
		return nil
	}

	facts.SourcePV, facts.ContentErr = r.pvOfClaim(ctx,
		types.NamespacedName{Namespace: facts.Source.Namespace, Name: facts.Source.Name})
	// translateSource converts an in-tree PV to its CSI form, and clears SourcePV if that fails.
	if r.translateSource(facts); facts.SourcePV == nil {
		return cmp.Or(facts.ContentErr, errors.New("it is not found, or not bound yet"))
	}
	if err := r.checkSourceReach(ctx, facts); err != nil {
		// Nodes that can reach the source get the first chance to take the claim. This node doesn't
		// know whether it can, so it must not get that chance.
		facts.SourceOutOfReach = true
	}
	return nil
}

// pvOfClaim returns the PV of the PVC with that name, or nil if that PVC is missing or has none.
func (r *Reader) pvOfClaim(ctx context.Context, name types.NamespacedName) (*corev1.PersistentVolume, error) {
	if r.Scope == nil {
		if claim := r.Cache.Claim(name.Namespace, name.Name); claim != nil {
			return r.Cache.PV(claim.Spec.VolumeName), nil
		}
		return nil, nil //nolint:nilnil // The PVC does not exist.
	}
	if pv, known := r.Scope.PVOfClaim(name); known {
		return pv, nil
	}

	// The caches of this node don't have the PV, so ask the API server.
	claim, err := getNamedClaim(ctx, r.Client, name.Namespace, name.Name)
	if claim == nil || claim.Spec.VolumeName == "" {
		return nil, err
	}

	pv, err := r.PV(ctx, claim.Spec.VolumeName)
	if pv != nil && r.HandleOf(pv) == "" {
		// The PV belongs to another driver, so no node can clone it. Without the node affinity, any
		// node may take the new PVC and report the error.
		pv.Spec.NodeAffinity = nil
	}
	return pv, err
}
