package waits

import (
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// ClaimWaits reports whether a claim waits for its volume or for its deletion.
func ClaimWaits(claim *corev1.PersistentVolumeClaim) bool {
	return claim.Status.Phase != corev1.ClaimBound || claim.DeletionTimestamp != nil
}

// ClaimFacts are what can be seen of a claim that waits. With an error, the field before it is unknown.
type ClaimFacts struct {
	Claim  *corev1.PersistentVolumeClaim
	Driver string
	Attempts
	Users
	Class    *storagev1.StorageClass
	ClassErr error
	// WaitsForConsumer is what kube-controller-manager says of a claim whose class is unknown.
	WaitsForConsumer bool
	// PV is the one that spec.volumeName names, else one that was provisioned for the claim.
	PV    *corev1.PersistentVolume
	PVErr error
}

// OfClaim returns why a claim waits. The causes that only the request shows come from the events of the sidecar.
func OfClaim(f ClaimFacts) Wait {
	late := f.WaitsForConsumer || f.Class != nil && provisioning.WaitsForConsumer(f.Class)
	switch {
	case f.Claim.DeletionTimestamp != nil:
		return Finalizers(f.Claim, f.Users)
	case f.Claim.Spec.VolumeName != "" && f.PVErr != nil:
		return waitf(Unknown, ReasonUnknown, "it is not bound to PersistentVolume %s, which spec.volumeName names: %s",
			f.Claim.Spec.VolumeName, Unreadable("read PersistentVolumes", f.PVErr))
	case f.Claim.Spec.VolumeName != "":
		return Binding(f.Claim, f.PV)
	case late && volume.SelectedNode(f.Claim) == "":
		w := Scheduling(f.Users)
		if trouble, troubled := f.trouble(); troubled && w.Level == Passing { // it was given back to the scheduler
			return trouble
		}
		return w
	case f.ClassErr != nil:
		return f.withoutClass()
	}
	return f.need()
}

// withoutClass returns the wait of a claim whose class cannot be read. Until kube-controller-manager hands it over to a
// provisioner, it may wait for its first pod, which may take any time.
func (f ClaimFacts) withoutClass() Wait {
	_, troubled := f.trouble()
	handedOver := volume.Provisioner(f.Claim) != "" || volume.SelectedNode(f.Claim) != ""
	if troubled || handedOver || Scheduling(f.Users).Level != Intended {
		return f.outlook()
	}
	return Wait{Intended, ReasonUnknown, "its StorageClass may wait for the first pod: " + Unreadable("list storageclasses", f.ClassErr)}
}

// need returns the wait of a claim that no pod or PersistentVolume holds up.
func (f ClaimFacts) need() Wait {
	settings := provisioning.Settings{Driver: f.Driver}
	if f.Class != nil {
		settings.InTree = f.Class.Provisioner
	}
	need := settings.Need(provisioning.Candidate{Claim: f.Claim, Class: f.Class, ExistingPV: f.PV})
	switch trouble, troubled := f.trouble(); {
	case f.Class == nil:
		return Wait{Blocked, "NoStorageClass", need.Cause}
	case need.Ignored == provisioning.IgnoredBinding:
		return Wait{Passing, "NotBound", need.Cause}
	case troubled:
		return trouble
	case need.Need != provisioning.NewVolume:
		return Wait{Passing, "NotHandedOver", need.Cause}
	}
	if ref, err := source.Of(f.Claim, true); err == nil && ref.Kind == source.Populator {
		return waitf(Intended, "Populator", "a populator for %s is expected to provision it", ref.KindName)
	}
	return f.outlook()
}

// Binding returns why a claim is not bound to the PersistentVolume that it names. pv is nil if that does not exist.
func Binding(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) Wait {
	const reason = "NotBound"
	switch name := claim.Spec.VolumeName; {
	case pv == nil && claim.Status.Phase == corev1.ClaimLost:
		return waitf(Blocked, "Lost", "its PersistentVolume %s was deleted: create that again for the volume, if it still exists", name)
	case pv == nil && claim.Annotations[storagehelpers.AnnBoundByController] != "": // it is younger than the list
		return waitf(Passing, reason, "kube-controller-manager is binding it to PersistentVolume %s, which cannot be found", name)
	case pv == nil:
		return waitf(Blocked, reason, "PersistentVolume %s, which spec.volumeName names, does not exist, and no volume is "+
			"provisioned for such a claim: create the PersistentVolume, or the claim again without volumeName", name)
	case isReserved(pv, claim):
		return waitf(Blocked, reason,
			"PersistentVolume %s, which spec.volumeName names, is reserved for another or an earlier claim %s/%s",
			name, pv.Spec.ClaimRef.Namespace, pv.Spec.ClaimRef.Name)
	default:
		return waitf(Passing, reason,
			"kube-controller-manager has not bound it to PersistentVolume %s, which spec.volumeName names", name)
	}
}

// isReserved reports whether the claimRef of pv excludes the claim.
func isReserved(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) bool {
	ref := pv.Spec.ClaimRef
	return ref != nil && (ref.Namespace != claim.Namespace || ref.Name != claim.Name || ref.UID != "" && ref.UID != claim.UID)
}
