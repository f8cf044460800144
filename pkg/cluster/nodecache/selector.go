package nodecache

import (
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodelabel"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// SelectPVs makes the API server leave out the PVs of other nodes, unless this node needs them
// (--node-deployment-pv-label-filter). cleansUp is --node-deployment-cleanup. It must be called before
// the caches are built.
func (s *Scope) SelectPVs(logger klog.Logger, cleansUp bool) {
	s.logger = logger
	s.selector.Store(new(nodelabel.Selector(s.instance.Node)))
	switch {
	case cleansUp:
		s.dropSelector("--node-deployment-cleanup removes the PVs of lost nodes")
	case s.hasShortNames():
		s.dropSelector("with this --volume-name-uuid-length, a new volume could get the name of another node's PV")
	case !volume.IsSegmentOfNode(s.instance.Topology.GetSegments(), s.instance.Node):
		s.dropSelector("the driver's topology doesn't name this node, so the volumes of other nodes may be within its reach")
	}
}

// PVSelector returns the label selector for lists and watches of PVs, or "" for none. Once it is empty,
// it stays empty. s may be nil.
func (s *Scope) PVSelector() string {
	if s == nil {
		return ""
	}
	if selector := s.selector.Load(); selector != nil {
		return *selector
	}
	return ""
}

// NoteClass drops the selector if the class rebinds, because the earlier volume of a PVC may be on any
// node. It reports whether this call has dropped the selector.
func (s *Scope) NoteClass(class *storagev1.StorageClass) (dropped bool) {
	return rebind.Applies(s.instance.Settings, class) && s.dropSelector("StorageClass "+class.Name+" rebinds")
}

// NoteMissingPV is called with the last known state of a PV that the API server no longer selects. The
// PV has either been deleted or been given the label of another node, and a watch shows both alike.
//
// A local PV may be all that keeps a volume from being deleted. So unless it was about to go,
// NoteMissingPV drops the selector and returns true, and only a new list can tell what has happened.
// Kubernetes gives each PV a finalizer, so an ordinary deletion is always announced in that way.
func (s *Scope) NoteMissingPV(pv *corev1.PersistentVolume) (mayExist bool) {
	if !s.isLocal(pv) || pv.DeletionTimestamp != nil && pv.Status.Phase != corev1.VolumeBound {
		return false
	}
	s.dropSelector("PersistentVolume " + pv.Name + " has vanished, and may only have been given the label of another node")
	return true
}

func (s *Scope) dropSelector(reason string) (dropped bool) {
	if dropped = s.selector.Swap(nil) != nil; dropped {
		s.logger.Info("Watching the PersistentVolumes of all nodes despite --node-deployment-pv-label-filter", "reason", reason)
	}
	return dropped
}
