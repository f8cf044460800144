package source

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	gatewayv1beta1 "sigs.k8s.io/gateway-api/apis/v1beta1"
)

// Grants returns the ReferenceGrants of a namespace, or an error if they cannot be read. A nil
// Grants means that the feature gate CrossNamespaceVolumeDataSource is disabled, so claims cannot
// use data sources in other namespaces.
type Grants func(namespace string) ([]*gatewayv1beta1.ReferenceGrant, error)

// Pending reports whether a claim is Pending or has no phase yet, even if it is being deleted.
func Pending(claim *corev1.PersistentVolumeClaim) bool {
	return claim.Status.Phase == corev1.ClaimPending || claim.Status.Phase == ""
}

// InUse returns the first of the claims that still needs its data source, or nil if none does. A
// claim needs its source while it is Pending, provided that the source is in the same namespace or
// a ReferenceGrant allows its use. A claim that names itself as its source doesn't count.
//
// An error means that no claim is known to need its source, but that the grants for one of them
// cannot be read. The source must then be treated as in use.
func InUse(claims []*corev1.PersistentVolumeClaim, grants Grants) (*corev1.PersistentVolumeClaim, error) {
	var firstErr error
	for _, claim := range claims {
		needed, err := needsSource(claim, grants)
		if needed {
			return claim, nil
		}
		if err != nil && firstErr == nil {
			firstErr = err
		}
	}
	return nil, firstErr
}

// needsSource reports whether a claim needs its data source, by the rules of InUse.
func needsSource(claim *corev1.PersistentVolumeClaim, grants Grants) (bool, error) {
	ref := uncheckedReference(claim)
	namesItself := ref.Kind == Claim && ref.Namespace == claim.Namespace && ref.Name == claim.Name
	if ref == (Reference{}) || namesItself || !Pending(claim) {
		return false, nil
	}

	if !ref.NeedsGrant(claim.Namespace) {
		return true, nil
	}
	if grants == nil {
		// The feature gate is disabled, so the claim cannot use a source in another namespace.
		return false, nil
	}

	namespaceGrants, err := grants(ref.Namespace)
	if err != nil {
		return false, fmt.Errorf("PVC %s/%s might be using %s %s/%s: %w",
			claim.Namespace, claim.Name, ref.KindName, ref.Namespace, ref.Name, err)
	}
	return Granted(ref, claim.Namespace, namespaceGrants), nil
}
