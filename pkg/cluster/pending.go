package cluster

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
)

// This file finds claims that are not Bound, and the PersistentVolumes of earlier claims of their names. Such a claim
// names no provisioner yet if it waits for its first pod or for its class.

// isBound reports whether an object of the claim cache is Bound.
func isBound(obj any) bool {
	if short, ok := obj.(*shortClaim); ok {
		return short.pending == nil
	}
	claim, ok := obj.(*corev1.PersistentVolumeClaim)
	return !ok || rebind.IsBound(claim)
}

// OnWaitingClaim is OnClaim for the claims of all drivers that are not Bound before or after the change. It may be
// called while the caches run.
func (i *Informers) OnWaitingClaim(handler Handler[*corev1.PersistentVolumeClaim]) (synced func() bool, err error) {
	return register(i.claims, asClaim, isBound, handler)
}

// WaitingClaimsOf returns the claims of a StorageClass that are not Bound, in no order. It iterates over all claims.
func (i *Informers) WaitingClaimsOf(class string) []*corev1.PersistentVolumeClaim {
	var claims []*corev1.PersistentVolumeClaim
	for _, obj := range slices.DeleteFunc(i.claims.GetIndexer().List(), isBound) {
		if claim := asClaim(obj); storagehelpers.GetPersistentVolumeClaimClass(claim) == class {
			claims = append(claims, claim)
		}
	}
	return claims
}

// WaitingClaimsBySource is ClaimsBySource without the claims that are Bound, of which one snapshot can have thousands.
func (i *Informers) WaitingClaimsBySource(key string) []*corev1.PersistentVolumeClaim {
	return i.indexedClaims(waitingClaimsBySource, key)
}

// PVsOfClaimName returns the PersistentVolumes of this driver and a StorageClass whose claimRef has that name, with any
// UID, in no order. The first call builds the index, so that it costs no memory where no class rebinds.
func (i *Informers) PVsOfClaimName(class string, claim types.NamespacedName) []*corev1.PersistentVolume {
	return slices.DeleteFunc(i.pvsNaming(claim), func(pv *corev1.PersistentVolume) bool {
		return storagehelpers.GetPersistentVolumeClass(pv) != class
	})
}

// pvsNaming is PVsOfClaimName for all classes.
func (i *Informers) pvsNaming(claim types.NamespacedName) []*corev1.PersistentVolume {
	i.claimNamesIndexed.Do(func() {
		// Unlike the informer, its store takes an index after a stop too. It refuses only one that it has already.
		_ = i.pvs.GetIndexer().AddIndexers(i.pvs.guardIndexers(indexers(pvsByClaimName)))
	})
	return find(i.pvs, pvsByClaimName, claim.String(), asPV)
}
