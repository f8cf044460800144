package cluster

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// IndexPVsByClaim lets PVOfClaim find the selected PersistentVolumes of this driver by the UID in
// their claimRef. Select only a few, because each costs memory. Call it at most once, before Run.
func (i *Informers) IndexPVsByClaim(selected func(pv *corev1.PersistentVolume) bool) error {
	x := index{"claimUID", func(obj any) string {
		if pv := asOwnPV(obj); pv != nil && pv.Spec.ClaimRef != nil && selected(pv) {
			return string(pv.Spec.ClaimRef.UID)
		}
		return ""
	}}
	if err := i.pvs.AddIndexers(i.pvs.guardIndexers(indexers(x))); err != nil {
		return err
	}
	i.pvsByClaimUID = &x
	return nil
}

// PVOfClaim returns a selected PersistentVolume that refers to the claim, or nil if there is none.
func (i *Informers) PVOfClaim(claim types.UID) *corev1.PersistentVolume {
	if i.pvsByClaimUID == nil {
		return nil
	}
	return cmp.Or(find(i.pvs, *i.pvsByClaimUID, string(claim), asPV)...)
}
