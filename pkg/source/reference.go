package source

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	gatewayv1beta1 "sigs.k8s.io/gateway-api/apis/v1beta1"

	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// Kind is the kind of a data source.
type Kind int

const (
	// None means that the volume is empty.
	None Kind = iota
	// Snapshot is a VolumeSnapshot, which the driver restores.
	Snapshot
	// Claim is another claim, which the driver clones.
	Claim
	// Populator is any other object. A volume populator provisions the claim.
	Populator
)

// Reference is the data source of a claim. The zero value means that there is none; otherwise Namespace and Name are
// not empty.
type Reference struct {
	Kind Kind
	// Group and KindName are the API group and kind of the object; the group "" is the core group.
	Group, KindName string
	Namespace, Name string
}

// Of returns the data source of the claim: dataSource, else dataSourceRef. crossNamespace allows a namespace in the
// latter (feature gate CrossNamespaceVolumeDataSource). If NeedsGrant returns true for the result, the caller must
// check Granted before it uses the source, also for a Populator. The outcome of errors is Failed.
func Of(claim *corev1.PersistentVolumeClaim, crossNamespace bool) (Reference, error) {
	r := of(claim)
	if r == (Reference{}) {
		return r, nil
	}
	if hasNamespace(claim) && !crossNamespace {
		return Reference{}, failed("dataSourceRef namespace %q specified but the CrossNamespaceVolumeDataSource feature is disabled", r.Namespace)
	}
	if r.Name == "" {
		return Reference{}, failed("the data source of PVC %s/%s has no name", claim.Namespace, claim.Name)
	}
	if r.KindName == wellknown.KindSnapshot && r.Group != wellknown.GroupSnapshot {
		return Reference{},
			failed("the claim's source does not belong to the right APIGroup: a VolumeSnapshot is expected in %q, got %q",
				wellknown.GroupSnapshot, r.Group)
	}
	return r, nil
}

// NeedsGrant reports whether a claim in claimNamespace needs a ReferenceGrant to use the source.
func (r Reference) NeedsGrant(claimNamespace string) bool {
	return r != (Reference{}) && r.Namespace != claimNamespace
}

// Key returns the index key of the claim's source: its SnapshotKey or ClaimKey, or "" if it is neither. It does not
// depend on feature gates, grants or the state of the claim, so that an index has every claim that may use a source.
func Key(claim *corev1.PersistentVolumeClaim) string {
	r := of(claim)
	switch {
	case r.Name == "":
	case r.Kind == Claim:
		return ClaimKey(r.Namespace, r.Name)
	case r.Kind == Snapshot, r.KindName == wellknown.KindSnapshot && r.Group == "":
		return SnapshotKey(r.Namespace, r.Name)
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

// of returns the claim's source without validation. Its name may be empty.
func of(claim *corev1.PersistentVolumeClaim) Reference {
	r := Reference{Namespace: claim.Namespace}
	var group *string
	source := claim.Spec.DataSource
	ref := claim.Spec.DataSourceRef
	switch {
	case source != nil:
		group = source.APIGroup
		r.KindName = source.Kind
		r.Name = source.Name
	case ref != nil:
		group = ref.APIGroup
		r.KindName = ref.Kind
		r.Name = ref.Name
		if hasNamespace(claim) {
			r.Namespace = *ref.Namespace
		}
	default:
		return Reference{}
	}
	if group != nil {
		r.Group = *group
	}
	switch {
	case r.KindName == wellknown.KindSnapshot && r.Group == wellknown.GroupSnapshot:
		r.Kind = Snapshot
	case r.KindName == wellknown.KindClaim && r.Group == "":
		r.Kind = Claim
	default:
		r.Kind = Populator
	}
	return r
}

// hasNamespace reports whether the claim's source has a namespace that is not empty.
func hasNamespace(claim *corev1.PersistentVolumeClaim) bool {
	ref := claim.Spec.DataSourceRef
	return claim.Spec.DataSource == nil && ref != nil && ref.Namespace != nil && *ref.Namespace != ""
}

func failed(format string, args ...any) error {
	return outcome.With(outcome.Failed, fmt.Errorf(format, args...))
}

// Granted reports whether one of grants allows claims in claimNamespace to use the source: it is in the namespace of
// the source, one entry of From matches the claims, and one entry of To matches the source. It must not be called if
// the grants could not be read.
func Granted(r Reference, claimNamespace string, grants []*gatewayv1beta1.ReferenceGrant) bool {
	return slices.ContainsFunc(grants, func(grant *gatewayv1beta1.ReferenceGrant) bool {
		return grant.Namespace == r.Namespace &&
			slices.ContainsFunc(grant.Spec.From, func(from gatewayv1beta1.ReferenceGrantFrom) bool {
				return from.Group == "" && from.Kind == wellknown.KindClaim && string(from.Namespace) == claimNamespace
			}) &&
			slices.ContainsFunc(grant.Spec.To, func(to gatewayv1beta1.ReferenceGrantTo) bool {
				return string(to.Group) == r.Group && string(to.Kind) == r.KindName &&
					(to.Name == nil || *to.Name == "" || string(*to.Name) == r.Name)
			})
	})
}
