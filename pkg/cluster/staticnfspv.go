package cluster

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// staticNFSPV is the compact form in which the cache stores a hand-written PersistentVolume with an
// nfs source. It may mount the directory of one of this driver's volumes, so the checks before
// DeleteVolume need its path. The type is separate so that other drivers' PVs (foreignPV) stay small.
type staticNFSPV struct {
	foreignPV
	server string
	// path is the exported path, without a slash at either end.
	path   string
	policy corev1.PersistentVolumeReclaimPolicy
}

func (t *trimmer) staticNFSPV(pv *corev1.PersistentVolume) *staticNFSPV {
	return &staticNFSPV{
		foreignPV: *t.foreignPV(pv),
		server:    t.shared(pv.Spec.NFS.Server),
		path:      directory.OfPV(pv).Path,
		policy:    pv.Spec.PersistentVolumeReclaimPolicy,
	}
}

// pv returns s as a PersistentVolume.
func (s *staticNFSPV) pv() *corev1.PersistentVolume {
	pv := s.foreignPV.pv()
	pv.Spec.NFS = &corev1.NFSVolumeSource{Server: s.server, Path: "/" + s.path}
	pv.Spec.PersistentVolumeReclaimPolicy = s.policy
	return pv
}
