package cluster

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// IndexPVsByClaim adds the index that PVOfClaim uses. The index has this driver's PersistentVolumes
// for which selected returns true, by the UID in their claimRef. Select only a few, because each
// entry costs memory. Call IndexPVsByClaim at most once, before Run.
func (i *Informers) IndexPVsByClaim(selected func(pvName string, claim *corev1.ObjectReference) bool) error {
	uidIfSelected := func(pvName string, claim *corev1.ObjectReference) string {
		if claim == nil || !selected(pvName, claim) {
			return ""
		}
		return string(claim.UID)
	}
	byClaimUID := pvIndex("claimUID",
		func(pv *corev1.PersistentVolume) string { return uidIfSelected(pv.Name, pv.Spec.ClaimRef) },
		func(b *boundPV) string { return uidIfSelected(b.pvName(), b.claimRef()) })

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
