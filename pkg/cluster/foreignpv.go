package cluster

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// foreignPV is the compact form in which the cache stores a PersistentVolume of another driver. It
// keeps little more than is needed to show that the name is taken, and by which claim.
type foreignPV struct{ compact }

// These are the packed fields of a foreignPV.
const (
	foreignPhase = firstOwnField + iota
	foreignDriver
	foreignClaimNamespace
	foreignClaimName
	foreignClaimUID
	firstFieldAfterForeign
)

// newForeignPV converts pv. The first of moreFields gets the index firstFieldAfterForeign.
func newForeignPV(pv *corev1.PersistentVolume, moreFields ...string) foreignPV {
	driver := ptr.Deref(pv.Spec.CSI, corev1.CSIPersistentVolumeSource{}).Driver
	claim := ptr.Deref(pv.Spec.ClaimRef, corev1.ObjectReference{})
	fields := []string{string(pv.Status.Phase), driver, claim.Namespace, claim.Name, string(claim.UID)}
	return foreignPV{newCompact(pv, pv.Name, append(fields, moreFields...)...)}
}

// pv returns f as a PersistentVolume.
func (f *foreignPV) pv() *corev1.PersistentVolume {
	field := f.fields.field
	pv := &corev1.PersistentVolume{
		Name:            f.pvName(),
		UID:             f.uid(),
		ResourceVersion: f.resourceVersion(),
		Status:          corev1.PersistentVolumeStatus{Phase: corev1.PersistentVolumePhase(field(foreignPhase))},
	}
	if driver := field(foreignDriver); driver != "" {
		pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: driver}
	}
	if name := field(foreignClaimName); name != "" {
		pv.Spec.ClaimRef = claimRef(field(foreignClaimNamespace), name, field(foreignClaimUID))
	}
	return pv
}
