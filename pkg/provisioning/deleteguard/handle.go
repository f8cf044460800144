package deleteguard

import (
	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// volumeUnshared protects a volume whose handle is also that of other PersistentVolumes (PVs),
// called its twins. If all twins are ready for deletion too, each gets its own DeleteVolume call.
// Twins that also share a directory are left to directoryUnshared.
func volumeUnshared(f *PVFacts) Verdict {
	twin := f.longestStaying(sameHandle, func(t *Twin) bool { return !t.isDeletable() })
	if twin == nil {
		return Verdict{}
	}

	switch {
	case twin.retains():
		return f.twinVerdict(Keep, twin, twinRetains)
	case !f.inheritsHandle(twin):
		return f.awaitTwin(twin)
	case detached(f).Cause != nil, clonesFinished(f).Cause != nil:
		// The volume is still attached or being cloned, so a later guard will block the deletion. Handing
		// the volume over would remove this PV, and the twin wouldn't wait for either of those.
		return Verdict{}
	}
	return f.twinVerdict(HandOver, twin, twinTakesOver)
}

// inheritsHandle reports whether the twin is in use, and will later get the same DeleteVolume call
// that the judged volume would get now.
func (f *PVFacts) inheritsHandle(twin *Twin) bool {
	if twin.beingCreated() || twin.leaving || f.overlapWith(twin) != sameHandle {
		return false
	}
	isInUse := twin.PV.Status.Phase == corev1.VolumeBound && twin.PV.DeletionTimestamp == nil
	hasDeletePolicy := twin.PV.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
	if !isInUse || !hasDeletePolicy {
		return false
	}
	call := deleteCallOf(f.Volume)
	return !call.secretUnknown && call == deleteCallOf(twin.BackingVolume)
}

// deleteCall is what determines a DeleteVolume call, apart from the handle. The Secret matters,
// because a static PV has none, and a different Secret may name a different storage system.
type deleteCall struct {
	class         string
	provisioner   string
	secret        corev1.SecretReference
	secretUnknown bool
}

func deleteCallOf(v provisioning.BackingVolume) deleteCall {
	var deletedClaim *corev1.PersistentVolumeClaim // The claim is gone by the time of the call.
	secret, _, err := volume.DeletionSecret(v.PV, v.Class, deletedClaim)
	return deleteCall{
		class:         storagehelpers.GetPersistentVolumeClass(v.PV),
		provisioner:   shield.Provisioner(v.PV),
		secret:        ptr.Deref(secret, corev1.SecretReference{}),
		secretUnknown: err != nil,
	}
}
