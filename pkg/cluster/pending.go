package cluster

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/text"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// This file finds claims without a volume, and the PersistentVolumes of earlier claims of their names. Such a claim
// names no provisioner yet if it waits for its first pod or for its class.

// pendingClaim has the fields of a shortClaim without a volume that tell whether it may get an earlier one.
type pendingClaim struct {
	created    metav1.Time
	rebind     string // the value of wellknown.AnnRebind, or absent
	selector   *metav1.LabelSelector
	controller *metav1.OwnerReference
}

// pendingOf returns nil for a claim that has a volume.
func pendingOf(claim *corev1.PersistentVolumeClaim) *pendingClaim {
	if claim.Spec.VolumeName != "" {
		return nil
	}
	p := &pendingClaim{
		created: claim.CreationTimestamp, rebind: absent, selector: claim.Spec.Selector, controller: metav1.GetControllerOf(claim),
	}
	if value, annotated := claim.Annotations[wellknown.AnnRebind]; annotated {
		p.rebind = text.Cut(value, maxNameBytes)
	}
	return p
}

// addTo sets the fields in a claim whose annotations are shared with others.
func (p *pendingClaim) addTo(claim *corev1.PersistentVolumeClaim) {
	claim.CreationTimestamp, claim.Spec.Selector = p.created, p.selector
	if p.controller != nil {
		claim.OwnerReferences = []metav1.OwnerReference{*p.controller}
	}
	if p.rebind != absent {
		claim.Annotations = maps.Clone(claim.Annotations)
		metav1.SetMetaDataAnnotation(&claim.ObjectMeta, wellknown.AnnRebind, p.rebind)
	}
}

// hasVolume reports whether an object of the claim cache names a PersistentVolume.
func hasVolume(obj any) bool {
	if short, ok := obj.(*shortClaim); ok {
		return short.volumeName != ""
	}
	claim, ok := obj.(*corev1.PersistentVolumeClaim)
	return !ok || claim.Spec.VolumeName != ""
}

// OnPendingClaim is OnClaim for the claims of all drivers that have no volume before or after the change. It may be
// called while the caches run.
func (i *Informers) OnPendingClaim(handler Handler[*corev1.PersistentVolumeClaim]) (synced func() bool, err error) {
	return register(i.claims, asClaim, hasVolume, handler)
}

// PendingClaimsOf returns the claims of a StorageClass that have no volume, in no order. It iterates over all claims.
func (i *Informers) PendingClaimsOf(class string) []*corev1.PersistentVolumeClaim {
	var claims []*corev1.PersistentVolumeClaim
	for _, obj := range slices.DeleteFunc(i.claims.GetIndexer().List(), hasVolume) {
		if claim := asClaim(obj); storagehelpers.GetPersistentVolumeClaimClass(claim) == class {
			claims = append(claims, claim)
		}
	}
	return claims
}

// PVsOfClaimName returns the PersistentVolumes of this driver and a StorageClass whose claimRef has that name, with any
// UID, in no order. The first call for a class builds its index, so that other classes cost no memory.
func (i *Informers) PVsOfClaimName(class string, claim types.NamespacedName) []*corev1.PersistentVolume {
	keysOf := func(obj any) ([]string, error) {
		pv, own := obj.(*corev1.PersistentVolume)
		if !own || pv.Spec.ClaimRef == nil || storagehelpers.GetPersistentVolumeClass(pv) != class {
			return nil, nil
		}
		return []string{pv.Spec.ClaimRef.Namespace + "/" + pv.Spec.ClaimRef.Name}, nil
	}
	index := "claimName of " + class
	if _, indexed := i.indexedClasses.Load(class); !indexed {
		// Unlike the informer, its store takes an index after a stop too. It refuses only one that it has already.
		_ = i.pvs.GetIndexer().AddIndexers(i.pvs.guardIndexers(cache.Indexers{index: keysOf}))
		i.indexedClasses.Store(class, true)
	}
	var pvs []*corev1.PersistentVolume
	for _, obj := range byIndex(i.pvs, index, claim.String()) {
		pvs = append(pvs, asPV(obj))
	}
	return pvs
}
