package cluster

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
)

// staticNFSPV is a foreignPV that may use the directory of one of this driver's volumes; see
// directory.StaticNFS. It is a type of its own, so that other foreign volumes don't grow.
type staticNFSPV struct {
	foreignPV
	server string
	// path is in the spelling of directory.Directory.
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
