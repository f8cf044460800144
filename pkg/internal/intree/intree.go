package intree

import (
	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
)

// Translator is the part of provisioning.Translator that this package needs.
type Translator interface {
	IsMigratable(pv *corev1.PersistentVolume) bool
	TranslateToCSI(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error)
}

// Settings is the part of provisioning.Settings that this package needs.
type Settings interface {
	OnOtherNode(pv *corev1.PersistentVolume, node string, local *csi.Topology) bool
}

// OnOtherNode reports whether pv belongs to another node's sidecar with --node-deployment. For an
// in-tree PV, s must say so both of pv and of its CSI form. Only that form has the driver's own
// topology keys, but a driver may also report those of Kubernetes.
//
// A PV on another node is ignored, and doesn't block the deletion of one with the same handle. So a
// PV that can't be translated counts as local, and its deletion fails with an event. t may be nil.
func OnOtherNode(s Settings, t Translator, pv *corev1.PersistentVolume, node string, local *csi.Topology) bool {
	if !s.OnOtherNode(pv, node, local) {
		return false
	}
	if pv.Spec.CSI != nil || t == nil || !t.IsMigratable(pv) {
		return true
	}

	asCSI, err := t.TranslateToCSI(pv)
	return err == nil && s.OnOtherNode(asCSI, node, local)
}
