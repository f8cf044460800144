package cluster

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// staticNFSPV is the compact form in which the cache stores a hand-written PersistentVolume with an
// nfs source. It may mount the directory of one of this driver's volumes, so the checks before
// DeleteVolume need its path.
type staticNFSPV struct{ foreignPV }

// These are the packed fields that a staticNFSPV adds.
const (
	staticServer = firstFieldAfterForeign + iota
	staticPath
	staticPolicy
)

// path is the exported path, without a slash at either end.
func (s *staticNFSPV) path() string { return s.fields.field(staticPath) }

func newStaticNFSPV(pv *corev1.PersistentVolume) *staticNFSPV {
	policy := string(pv.Spec.PersistentVolumeReclaimPolicy)
	return &staticNFSPV{newForeignPV(pv, pv.Spec.NFS.Server, directory.OfPV(pv).Path, policy)}
}

// pv returns s as a PersistentVolume.
func (s *staticNFSPV) pv() *corev1.PersistentVolume {
	pv := s.foreignPV.pv()
	pv.Spec.NFS = &corev1.NFSVolumeSource{Server: s.fields.field(staticServer), Path: "/" + s.path()}
	pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimPolicy(s.fields.field(staticPolicy))
	return pv
}
