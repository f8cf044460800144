package cluster

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
)

const indexClaimUID = "claimUID"

// IndexPVsByClaim lets PVOfClaim find the selected PersistentVolumes of this driver. Select few: each costs memory. It
// must be called at most once, before Run.
func (i *Informers) IndexPVsByClaim(selected func(pv *corev1.PersistentVolume) bool) error {
	return i.pvs.AddIndexers(i.pvs.guardIndexers(cache.Indexers{indexClaimUID: func(obj any) ([]string, error) {
		if pv, own := obj.(*corev1.PersistentVolume); own && pv.Spec.ClaimRef != nil && selected(pv) {
			return []string{string(pv.Spec.ClaimRef.UID)}, nil
		}
		return nil, nil
	}}))
}

// PVOfClaim returns a PersistentVolume that IndexPVsByClaim has selected and that refers to the claim; nil for none.
func (i *Informers) PVOfClaim(claim types.UID) *corev1.PersistentVolume {
	objects, _ := i.pvs.GetIndexer().ByIndex(indexClaimUID, string(claim)) // fails only without the index
	if len(objects) == 0 {
		return nil
	}
	return asPV(objects[0])
}
