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

// volumeUnshared judges the twins with the same handle. When all are due, each gets its DeleteVolume call.
func volumeUnshared(f *Facts) Verdict {
	t := f.longestStaying(sameHandle, func(t *Twin) bool { return !t.isDue() })
	if t == nil {
		return Verdict{}
	}
	shares := fmt.Sprintf("volume %q is also the volume of PersistentVolume %s", f.Volume.Handle, t.Name)
	switch {
	case t.retains():
		return Verdict{Action: Keep, Twin: t, Cause: fmt.Errorf("%s, whose reclaim policy is Retain", shares)}
	case !f.inheritsHandle(t):
		return awaitTwin(t, shares)
	case detached(f).Cause != nil, clonesFinished(f).Cause != nil:
		// These guards come next and hold the volume. Without its PersistentVolume, the twin would not wait for them.
		return Verdict{}
	}
	return Verdict{Action: HandOver, Twin: t, Cause: fmt.Errorf("%s, and is deleted with the last one that has it", shares)}
}

// inheritsHandle reports whether the twin is in use, and will later get the very call that the judged volume would get.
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

// deleteCall is what decides about a DeleteVolume call, beside the handle. A static volume lacks the Secret, and another
// Secret may name another storage system.
type deleteCall struct {
	class, provisioner string
	secret             corev1.SecretReference
	secretUnknown      bool
}

func deleteCallOf(v provisioning.Volume) deleteCall {
	secret, _, err := volume.DeletionSecret(v.PV, v.Class, nil)
	return deleteCall{
		class: storagehelpers.GetPersistentVolumeClass(v.PV), provisioner: v.PV.Annotations[wellknown.AnnProvisionedBy],
		secret: ptr.Deref(secret, corev1.SecretReference{}), secretUnknown: err != nil,
	}
}
