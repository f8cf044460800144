package cluster

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// IndexPVsByClaim adds the index that PVOfClaim uses. The index has this driver's PersistentVolumes
// for which selected returns true, by the UID in their claimRef. Select only a few, because each
// entry costs memory. Call IndexPVsByClaim at most once, before Run.
func (i *Informers) IndexPVsByClaim(selected func(pv *corev1.PersistentVolume) bool) error {
	byClaimUID := index{"claimUID", func(obj any) string {
		if pv := asOwnPV(obj); pv != nil && pv.Spec.ClaimRef != nil && selected(pv) {
			return string(pv.Spec.ClaimRef.UID)
		}
		return ""
	}}
	if err := i.pvs.AddIndexers(i.pvs.guardIndexers(indexers(byClaimUID))); err != nil {
		return err
	}
	i.pvsByClaimUID = &byClaimUID
	return nil
}

// PVOfClaim returns a PersistentVolume of IndexPVsByClaim whose claimRef has this UID, or nil.
func (i *Informers) PVOfClaim(claim types.UID) *corev1.PersistentVolume {
	if i.pvsByClaimUID == nil {
		return nil
	}
	return cmp.Or(i.pvs.find(*i.pvsByClaimUID, string(claim), asPV)...)
}
