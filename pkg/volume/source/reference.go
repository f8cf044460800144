package source

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	gatewayv1beta1 "sigs.k8s.io/gateway-api/apis/v1beta1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// Kind is the kind of object that a PersistentVolumeClaim names as its data source.
type Kind int

const (
	// None means that the claim has no data source, so its volume starts empty.
	None Kind = iota
	// Snapshot means that the source is a VolumeSnapshot, which the driver restores.
	Snapshot
	// Claim means that the source is another claim, which the driver clones.
	Claim
	// Populator means that the source is any other object, which a volume populator handles.
	Populator
)

// Reference is the data source of a claim. The zero value means that there is none. Otherwise
// Namespace and Name are not empty.
type Reference struct {
	Kind Kind
	// Group is the API group of the object. It is empty for the core group.
	Group string
	// KindName is the Kubernetes kind of the object, such as "VolumeSnapshot".
	KindName  string
	Namespace string
	Name      string
}

// Of returns the data source of the claim, from spec.dataSource or else from spec.dataSourceRef.
// dataSourceRef may name a namespace only if crossNamespace is true, which reflects the feature gate
// CrossNamespaceVolumeDataSource. Errors are classified as outcome.Failed.
//
// If NeedsGrant returns true for the result, the caller must check Granted before it uses the
// source, even for a Populator.
func Of(claim *corev1.PersistentVolumeClaim, crossNamespace bool) (Reference, error) {
	ref := uncheckedReference(claim)
	if ref == (Reference{}) {
		return ref, nil
	}

	if hasNamespace(claim) && !crossNamespace {
		return Reference{}, failed(
			"dataSourceRef namespace %q specified but the CrossNamespaceVolumeDataSource feature is disabled",
			ref.Namespace)
	}
	if ref.Name == "" {
		return Reference{}, failed("the data source of PVC %s/%s has no name", claim.Namespace, claim.Name)
	}
	if ref.KindName == wellknown.KindSnapshot && ref.Group != wellknown.GroupSnapshot {
		return Reference{}, failed(
			"the claim's source does not belong to the right APIGroup: a VolumeSnapshot is expected in %q, got %q",
			wellknown.GroupSnapshot, ref.Group)
	}
	return ref, nil
}

// NeedsGrant reports whether a claim in claimNamespace needs a ReferenceGrant to use the source.
func (r Reference) NeedsGrant(claimNamespace string) bool {
	return r != (Reference{}) && r.Namespace != claimNamespace
}

// Key returns the key under which an informer indexes the claim by its data source. That is a
// SnapshotKey, a ClaimKey, or "" for any other source. It does not depend on feature gates, grants
// or the state of the claim, so that the index has every claim that may use a source.
func Key(claim *corev1.PersistentVolumeClaim) string {
	ref := uncheckedReference(claim)
	switch {
	case ref.Name == "":
		// The claim has no source, or one without a name.
	case ref.Kind == Claim:
		return ClaimKey(ref.Namespace, ref.Name)
	case ref.Kind == Snapshot, ref.KindName == wellknown.KindSnapshot && ref.Group == "":
		// Of rejects a VolumeSnapshot without an API group, but such a claim is still indexed.
		return SnapshotKey(ref.Namespace, ref.Name)
	}
	return ""
}

// SnapshotKey returns the Key of claims that are restored from this VolumeSnapshot.
func SnapshotKey(namespace, name string) string {
	return wellknown.KindSnapshot + "/" + namespace + "/" + name
}

// ClaimKey returns the Key of clones of this claim.
func ClaimKey(namespace, name string) string {
	return wellknown.KindClaim + "/" + namespace + "/" + name
}

// uncheckedReference is like Of, but does not validate the data source, whose name may be empty.
func uncheckedReference(claim *corev1.PersistentVolumeClaim) Reference {
	result := Reference{Namespace: claim.Namespace}
	var group *string
	dataSource := claim.Spec.DataSource
	dataSourceRef := claim.Spec.DataSourceRef
	switch {
	case dataSource != nil:
		group = dataSource.APIGroup
		result.KindName = dataSource.Kind
		result.Name = dataSource.Name
	case dataSourceRef != nil:
		group = dataSourceRef.APIGroup
		result.KindName = dataSourceRef.Kind
		result.Name = dataSourceRef.Name
		if hasNamespace(claim) {
			result.Namespace = *dataSourceRef.Namespace
		}
	default:
		return Reference{}
	}
	if group != nil {
		result.Group = *group
	}

	switch {
	case result.KindName == wellknown.KindSnapshot && result.Group == wellknown.GroupSnapshot:
		result.Kind = Snapshot
	case result.KindName == wellknown.KindClaim && result.Group == "":
		result.Kind = Claim
	default:
		result.Kind = Populator
	}
	return result
}

// hasNamespace reports whether the claim's source comes from a dataSourceRef that sets a namespace.
func hasNamespace(claim *corev1.PersistentVolumeClaim) bool {
	ref := claim.Spec.DataSourceRef
	return claim.Spec.DataSource == nil && ref != nil && ref.Namespace != nil && *ref.Namespace != ""
}

func failed(format string, args ...any) error {
	return outcome.With(outcome.Failed, fmt.Errorf(format, args...))
}

// Granted reports whether one of the grants allows claims in claimNamespace to use the source. The
// grant must be in the namespace of the source, have a From entry that matches the claims, and have
// a To entry that matches the source. A To entry without a name matches all objects of its kind.
// Granted must not be called if the grants could not be read.
func Granted(ref Reference, claimNamespace string, grants []*gatewayv1beta1.ReferenceGrant) bool {
	return slices.ContainsFunc(grants, func(grant *gatewayv1beta1.ReferenceGrant) bool {
		return grant.Namespace == ref.Namespace &&
			slices.ContainsFunc(grant.Spec.From, func(from gatewayv1beta1.ReferenceGrantFrom) bool {
				return from.Group == "" && from.Kind == wellknown.KindClaim && string(from.Namespace) == claimNamespace
			}) &&
			slices.ContainsFunc(grant.Spec.To, func(to gatewayv1beta1.ReferenceGrantTo) bool {
				return string(to.Group) == ref.Group && string(to.Kind) == ref.KindName &&
					(to.Name == nil || *to.Name == "" || string(*to.Name) == ref.Name)
			})
	})
}
