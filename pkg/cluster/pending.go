package cluster

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
)

// These queries find the claims that aren't Bound, which are called waiting. They mostly serve
// rebinding, which gives a recreated claim the PersistentVolume of an earlier claim with the same
// name. They cover the claims of all drivers, because a claim names no provisioner while it waits
// for its first pod or its StorageClass.

// isBound reports whether an object of the claim cache is Bound.
func isBound(obj any) bool {
	if short, ok := obj.(*shortClaim); ok {
		return short.pending == nil
	}
	claim, ok := obj.(*corev1.PersistentVolumeClaim)
	return !ok || rebind.IsBound(claim)
}

// OnWaitingClaim registers a handler, like OnClaim, for the claims of all drivers that are not
// Bound before or after the change. It may be called while the caches run.
func (i *Informers) OnWaitingClaim(handler Handler[*corev1.PersistentVolumeClaim]) (synced func() bool, err error) {
	return register(i.claims, asClaim, isBound, handler)
}

// WaitingClaimsOf scans all claims, and returns those of a StorageClass that aren't Bound, in no order.
func (i *Informers) WaitingClaimsOf(class string) []*corev1.PersistentVolumeClaim {
	var claims []*corev1.PersistentVolumeClaim
	for _, obj := range slices.DeleteFunc(i.claims.GetIndexer().List(), isBound) {
		if claim := asClaim(obj); storagehelpers.GetPersistentVolumeClaimClass(claim) == class {
			claims = append(claims, claim)
		}
	}
	return claims
}

// WaitingClaimsBySource returns the claims that have this data source (see source.Key) and are not
// Bound. A single snapshot can have thousands of Bound claims.
func (i *Informers) WaitingClaimsBySource(key string) []*corev1.PersistentVolumeClaim {
	return i.indexedClaims(waitingClaimsBySource, key)
}

// PVsOfClaimName returns this driver's PersistentVolumes of a StorageClass whose claimRef has the
// claim's namespace and name, with any UID, in no order. The first call builds the index, so that
// the index costs no memory if no class uses rebinding.
func (i *Informers) PVsOfClaimName(class string, claim types.NamespacedName) []*corev1.PersistentVolume {
	return slices.DeleteFunc(i.pvsWithClaimName(claim), func(pv *corev1.PersistentVolume) bool {
		return storagehelpers.GetPersistentVolumeClass(pv) != class
	})
}

// pvsWithClaimName is PVsOfClaimName for all classes.
func (i *Informers) pvsWithClaimName(claim types.NamespacedName) []*corev1.PersistentVolume {
	i.claimNamesIndexed.Do(func() {
		// The index is added to the store, because the informer refuses new indexes once it has
		// stopped. The store refuses only a duplicate name.
		_ = i.pvs.GetIndexer().AddIndexers(i.pvs.guardIndexers(indexers(pvsByClaimName)))
	})
	return i.pvs.find(pvsByClaimName, claim.String(), asPV)
}
