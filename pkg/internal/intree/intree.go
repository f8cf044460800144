package intree

import corev1 "k8s.io/api/core/v1"

// Translator is the part of provisioning.Translator that this package needs.
type Translator interface {
	IsMigratable(pv *corev1.PersistentVolume) bool
	TranslateToCSI(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error)
}

// OnOtherNode reports whether isElsewhere holds for pv and, if pv is in-tree, for its CSI form too.
// Only that form has the driver's own topology keys, but a driver may also report those of Kubernetes.
//
// A volume on another node is ignored, and protects no other with its handle. So one that cannot be
// translated counts as local, and its deletion fails with an event. t may be nil.
func OnOtherNode(t Translator, pv *corev1.PersistentVolume, isElsewhere func(*corev1.PersistentVolume) bool) bool {
	if !isElsewhere(pv) {
		return false
	}
	if pv.Spec.CSI != nil || t == nil || !t.IsMigratable(pv) {
		return true
	}

	asCSI, err := t.TranslateToCSI(pv)
	return err == nil && isElsewhere(asCSI)
}
