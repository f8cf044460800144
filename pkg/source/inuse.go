package source

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	gatewayv1beta1 "sigs.k8s.io/gateway-api/apis/v1beta1"
)

// Grants returns the ReferenceGrants of a namespace, or an error if they cannot be read. A nil Grants means that claims cannot use sources in
// other namespaces: the feature gate CrossNamespaceVolumeDataSource is off.
type Grants func(namespace string) ([]*gatewayv1beta1.ReferenceGrant, error)

// Pending reports whether a claim has no volume yet. A claim without a phase is pending, and so is one that is being deleted.
func Pending(claim *corev1.PersistentVolumeClaim) bool {
	return claim.Status.Phase == corev1.ClaimPending || claim.Status.Phase == ""
}

// InUse returns the first of the claims that needs its source; nil if none does. A claim needs its source while it is Pending, if the source is
// in the same namespace or a ReferenceGrant allows its use. A claim that refers to itself does not need itself.
//
// An error means that no claim is known to need its source, and that the grants for one of them cannot be read. The source must then be
// treated as in use.
func InUse(claims []*corev1.PersistentVolumeClaim, grants Grants) (*corev1.PersistentVolumeClaim, error) {
	var unknown error
	for _, claim := range claims {
		needed, err := needsSource(claim, grants)
		if needed {
			return claim, nil
		}
		if err != nil && unknown == nil {
			unknown = err
		}
	}
	return nil, unknown
}

// needsSource reports whether a claim needs its source.
func needsSource(claim *corev1.PersistentVolumeClaim, grants Grants) (bool, error) {
	r := of(claim)
	itself := r.Kind == Claim && r.Namespace == claim.Namespace && r.Name == claim.Name
	if r == (Reference{}) || itself || !Pending(claim) {
		return false, nil
	}
	if !r.NeedsGrant(claim.Namespace) {
		return true, nil
	}
	if grants == nil {
		return false, nil
	}
	known, err := grants(r.Namespace)
	if err != nil {
		return false, fmt.Errorf("PVC %s/%s might be using %s %s/%s: %w", claim.Namespace, claim.Name, r.KindName, r.Namespace, r.Name, err)
	}
	return Granted(r, claim.Namespace, known), nil
}
