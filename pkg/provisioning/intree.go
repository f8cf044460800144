package provisioning

import (
	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
)

// This file decides whether a PersistentVolume belongs to another node, taking into account that
// an in-tree volume may have other topology keys once it is translated to CSI.

// InTreeTranslator is the part of Translator that this file needs.
type InTreeTranslator interface {
	IsMigratable(pv *corev1.PersistentVolume) bool
	TranslateToCSI(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error)
}

// InTreeSettings is the part of Settings that this file needs.
type InTreeSettings interface {
	OnOtherNode(pv *corev1.PersistentVolume, node string, local *csi.Topology) bool
}

// OnOtherNodeOnceTranslated reports whether pv belongs to another node's sidecar with --node-deployment.
// translator may be nil.
//
// An in-tree PV belongs to another node only if both pv and its CSI translation do. Only the translation
// has the driver's own topology keys, but a driver may also report the keys of Kubernetes.
func OnOtherNodeOnceTranslated(
	settings InTreeSettings, translator InTreeTranslator, pv *corev1.PersistentVolume, node string, local *csi.Topology,
) bool {
	if !settings.OnOtherNode(pv, node, local) {
		return false
	}
	if pv.Spec.CSI != nil || translator == nil || !translator.IsMigratable(pv) {
		return true
	}

	// A PV that can't be translated counts as local, so its deletion fails with an event. As a PV of
	// another node, it would be ignored, and wouldn't block the deletion of a PV with the same handle.
	asCSI, err := translator.TranslateToCSI(pv)
	return err == nil && settings.OnOtherNode(asCSI, node, local)
}
