package nodecache

import (
	"slices"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// uniqueDigits is how many digits of a PVC's UID make a volume name unique in practice.
const uniqueDigits = 16

// Scope decides which PVs and PVCs the sidecar of one node keeps in its informer caches, when each
// node runs its own sidecar (--node-deployment). It is safe for concurrent use.
type Scope struct {
	instance provisioning.Instance
	caches   Caches

	// selector is nil unless the API server leaves out the PVs of other nodes; see selector.go.
	selector atomic.Pointer[string]
	logger   klog.Logger
}

// Caches are the lookups that the rules need. They return nothing for an object that isn't stored.
type Caches struct {
	Class func(name string) *storagev1.StorageClass
	Claim func(namespace, name string) *corev1.PersistentVolumeClaim
	PV    func(name string) *corev1.PersistentVolume
	// PVsNaming returns the PVs whose claimRef has that name, with any UID.
	PVsNaming      func(claim types.NamespacedName) []*corev1.PersistentVolume
	ClaimsBySource func(key string) []*corev1.PersistentVolumeClaim
	// IsOwn reports whether a PV belongs to this driver.
	IsOwn func(pv *corev1.PersistentVolume) bool
}

// NewScope returns the scope of an instance in node deployment.
func NewScope(instance provisioning.Instance) *Scope { return &Scope{instance: instance} }

// Attach connects the scope to the caches that it filters. It must be called before they run.
func (s *Scope) Attach(caches Caches) { s.caches = caches }

// NeedsPV reports whether the node stores a PV. The cache of classes must have synced.
func (s *Scope) NeedsPV(pv *corev1.PersistentVolume) bool {
	switch {
	case s.nameMayCollide(pv):
		return true
	case !s.caches.IsOwn(pv):
		return false
	case pv.Spec.CSI == nil: // An in-tree PV doesn't say which node has created it.
		return true
	}

	// Every node stores this driver's PV if it isn't Bound, is being deleted, or needs a change of its
	// finalizer. Any node may change a finalizer, or clean up a released PV whose own node is gone.
	// Without the finalizer, a volume could leak while its own sidecar is down. A PV that isn't Bound
	// may also be the volume of an open operation.
	isInUse := pv.Status.Phase == corev1.VolumeBound && pv.DeletionTimestamp == nil
	if !isInUse || volume.NeededFinalizerChange(pv) != volume.KeepFinalizer {
		return true
	}
	return s.mayRebind(pv) || s.isLocal(pv)
}

// nameMayCollide reports whether a new volume could get the same name as pv, because
// --volume-name-uuid-length shortens the UID in names. The PVC of that new volume must be refused
// before the driver is called.
func (s *Scope) nameMayCollide(pv *corev1.PersistentVolume) bool {
	return s.hasShortNames() && volume.UIDIn(pv.Name) == ""
}

func (s *Scope) hasShortNames() bool {
	settings := &s.instance.Settings
	digits := settings.VolumeNameUUIDLength
	return settings.VolumeNameTemplate.Text == "" && digits >= 0 && digits < uniqueDigits
}

// mayRebind reports whether the class of pv may give the volume to the next PVC of the same name.
// That PVC has to wait for pv, and can be assigned to any node, even while pv still shows as Bound.
// A missing class counts too, because it may be about to be recreated.
func (s *Scope) mayRebind(pv *corev1.PersistentVolume) bool {
	name := storagehelpers.GetPersistentVolumeClass(pv)
	if name == "" {
		return false
	}
	class := s.caches.Class(name)
	return class == nil || rebind.Enabled(class)
}

// isLocal reports whether pv belongs to this driver and isn't on another node. pv may be nil.
func (s *Scope) isLocal(pv *corev1.PersistentVolume) bool {
	i := &s.instance
	return pv != nil && s.caches.IsOwn(pv) && !provisioning.OnOtherNodeOnceTranslated(&i.Settings, i.Translator, pv, i.Node, i.Topology)
}

// NeedsClaim reports whether the node stores a PVC.
func (s *Scope) NeedsClaim(claim *corev1.PersistentVolumeClaim) bool {
	isInUse := rebind.IsBound(claim) && claim.DeletionTimestamp == nil
	if !isInUse || hasObsoleteMarker(claim) || s.selectsNode(claim) {
		return true
	}

	// The PVC is also stored if it names a local PV, if a local PV names it, or if it is the source
	// of a clone on this node. That saves requests and waiting time. The result depends on which
	// object has arrived first, so no check before a deletion may rely on it alone. The deleter relies
	// on one case, though: a PVC is stored if it is created while a cached local PV names it.
	name := types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}
	hasLocalPV := s.isLocal(s.caches.PV(claim.Spec.VolumeName)) || slices.ContainsFunc(s.caches.PVsNaming(name), s.isLocal)
	return hasLocalPV ||
		slices.ContainsFunc(s.caches.ClaimsBySource(source.ClaimKey(name.Namespace, name.Name)), s.selectsNode)
}

func (s *Scope) selectsNode(claim *corev1.PersistentVolumeClaim) bool {
	return volume.SelectedNode(claim) == s.instance.Node
}

// hasObsoleteMarker reports whether a PVC still has the provisioning-in-progress annotation or
// finalizer that a pre-release of this program set.
func hasObsoleteMarker(claim *corev1.PersistentVolumeClaim) bool {
	_, annotated := claim.Annotations[wellknown.AnnProvisioningInProgress]
	return annotated || slices.Contains(claim.Finalizers, wellknown.FinalizerProvisioningInProgress)
}

// PVOfClaim returns the stored PV of the PVC with that name, or nil if the PVC has no volume yet. If
// known is false, the PV isn't on this node, and only the API server can tell whether it exists.
func (s *Scope) PVOfClaim(name types.NamespacedName) (pv *corev1.PersistentVolume, known bool) {
	if claim := s.caches.Claim(name.Namespace, name.Name); claim != nil {
		pv = s.caches.PV(claim.Spec.VolumeName)
		return pv, pv != nil || claim.Spec.VolumeName == ""
	}

	// The PVC isn't stored, but a stored PV may be bound to it.
	for _, pv := range s.caches.PVsNaming(name) {
		if pv.Status.Phase == corev1.VolumeBound {
			return pv, true
		}
	}
	return nil, false
}
