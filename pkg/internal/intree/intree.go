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

// OnOtherNode reports whether the node affinity of pv excludes this node. An in-tree PV must exclude
// it both as it is and in its CSI form. Only that form has the driver's own topology keys, but a
// driver may also report those of Kubernetes.
//
// The sidecar ignores a volume on another node, so it doesn't protect the data of a PV with the same
// handle. A PV that can't be translated therefore counts as local, and its deletion fails with an
// event. t may be nil.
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
