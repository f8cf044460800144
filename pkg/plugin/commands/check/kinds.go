package check

// This file checks that the API server serves the optional kinds that the sidecar's features need:
// VolumeSnapshot, ReferenceGrant and VolumeAttributesClass.

import (
	"context"
	"errors"

	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
)

// readKinds asks the discovery API which of the optional kinds are served.
func (f *ClusterFacts) readKinds(ctx context.Context, client kubernetes.Interface) {
	lacks := func(kind string, groupVersions ...string) (isMissing bool, allErrs error) {
		for _, groupVersion := range groupVersions {
			served, err := cluster.HasKind(ctx, client.Discovery(), groupVersion, kind)
			allErrs = errors.Join(allErrs, err)
			if served {
				return false, allErrs
			}
		}
		return true, allErrs
	}

	var snapshotsErr, grantsErr, classesErr error
	locate.Together(
		func() { f.NoSnapshots, snapshotsErr = lacks("VolumeSnapshot", "snapshot.storage.k8s.io/v1") },
		func() { f.NoGrants, grantsErr = lacks("ReferenceGrant", "gateway.networking.k8s.io/v1beta1") },
		func() {
			f.NoAttributesClasses, classesErr = lacks("VolumeAttributesClass", "storage.k8s.io/v1", "storage.k8s.io/v1beta1")
		},
	)
	f.KindsErr = errors.Join(snapshotsErr, grantsErr, classesErr)
}

// checkKinds reports each kind that the sidecar needs and the API server doesn't serve. It adds no
// check if the sidecar needs none of the optional kinds.
func (r *Report) checkKinds(settings Settings, facts ClusterFacts) {
	const checkType = "CustomResources"

	neededByDriver := settings.Snapshots || settings.Modify
	neededByFeatureGate := settings.CrossNamespace || settings.AttributesGate
	if !neededByDriver && !neededByFeatureGate {
		return
	}

	if facts.KindsErr != nil {
		// A missing kind affects the verdict only if a feature gate asks for it.
		if neededByFeatureGate {
			r.addWithImpact(impactUndecided, checkType, "%v", facts.KindsErr)
		} else {
			r.Add(Unknown, checkType, "%v", facts.KindsErr)
		}
		return
	}

	missing := missingKinds(settings, facts)
	for _, kind := range missing {
		r.addWithImpact(kind.impact, checkType, "the API server does not serve %s", kind.text)
	}
	if len(missing) == 0 {
		r.Add(OK, checkType, "the API server serves what the driver and the feature gates need")
	}
}

// missingKinds returns a consequence for each kind that is needed but not served. Each text begins
// with the name of the kind.
func missingKinds(settings Settings, facts ClusterFacts) []consequence {
	var missing []consequence

	if settings.Snapshots && facts.NoSnapshots {
		missing = append(missing, consequence{
			impact: impactWarning,
			text: "VolumeSnapshot in snapshot.storage.k8s.io/v1: PVCs with a snapshot as their source fail. " +
				"Install the snapshot CRDs and the snapshot controller",
		})
	}

	if settings.CrossNamespace && facts.NoGrants {
		missing = append(missing, consequence{
			impact: impactPartial,
			text: "ReferenceGrant in gateway.networking.k8s.io/v1beta1: PVCs with a source in another namespace fail. " +
				"Install the CRD, or disable the feature gate CrossNamespaceVolumeDataSource",
		})
	}

	usesAttributesClasses := settings.Modify || settings.AttributesGate
	if usesAttributesClasses && facts.NoAttributesClasses {
		effect := impactWarning
		if settings.AttributesGate {
			effect = impactPartial // The arguments explicitly ask for the feature.
		}
		missing = append(missing, consequence{
			impact: effect,
			text: "VolumeAttributesClass in storage.k8s.io/v1: PVCs that use one fail. " +
				"Upgrade to Kubernetes 1.34, or enable storage.k8s.io/v1beta1",
		})
	}
	return missing
}
