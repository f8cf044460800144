package guard

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// volumeUnshared protects a volume whose handle is also that of other PersistentVolumes (PVs), called
// its twins. If all of them are due, which means ready for deletion, each gets its own DeleteVolume
// call. Twins that also share a directory are left to directoryUnshared.
func volumeUnshared(f *Facts) Verdict {
	twin := f.longestStaying(sameHandle, func(t *Twin) bool { return !t.isDue() })
	if twin == nil {
		return Verdict{}
	}

	shares := fmt.Sprintf("volume %q is also the volume of PersistentVolume %s", f.Volume.Handle, twin.Name)
	switch {
	case twin.retains():
		return Verdict{Action: Keep, Twin: twin, Cause: fmt.Errorf("%s, whose reclaim policy is Retain", shares)}
	case !f.inheritsHandle(twin):
		return awaitTwin(twin, shares)
	case detached(f).Cause != nil, clonesFinished(f).Cause != nil:
		// One of the next two guards will hold the volume. Without its PV, the twin wouldn't wait.
		return Verdict{}
	}
	return Verdict{Action: HandOver, Twin: twin, Cause: fmt.Errorf(
		"%s, and is deleted with the last one that has it", shares)}
}

// inheritsHandle reports whether the twin is in use, and will later get the same DeleteVolume call
// that the judged volume would get now.
func (f *Facts) inheritsHandle(t *Twin) bool {
	if t.beingCreated() || t.leaving || f.kinshipOf(t) != sameHandle {
		return false
	}
	stays := t.PV.Status.Phase == corev1.VolumeBound && t.PV.DeletionTimestamp == nil
	deletes := t.PV.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
	if !stays || !deletes {
		return false
	}
	call := deleteCallOf(f.Volume)
	return !call.secretUnknown && call == deleteCallOf(t.Volume)
}

// deleteCall is what determines a DeleteVolume call, apart from the handle. The Secret matters because
// a static PV lacks it, and another Secret may name another storage system.
type deleteCall struct {
	class         string
	provisioner   string
	secret        corev1.SecretReference
	secretUnknown bool
}

func deleteCallOf(v provisioning.Volume) deleteCall {
	secret, _, err := volume.DeletionSecret(v.PV, v.Class, nil)
	return deleteCall{
		class:         storagehelpers.GetPersistentVolumeClass(v.PV),
		provisioner:   v.PV.Annotations[wellknown.AnnProvisionedBy],
		secret:        ptr.Deref(secret, corev1.SecretReference{}),
		secretUnknown: err != nil,
	}
}
