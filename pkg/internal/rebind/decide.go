package rebind

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Facts are what the decision about a claim depends on. They are read-only.
type Facts struct {
	Settings provisioning.Settings
	// Claim must have been read after Volumes. Otherwise a volume could belong to a later claim of its name.
	Claim *corev1.PersistentVolumeClaim
	// Class is the StorageClass that the claim names; nil if it does not exist.
	Class *storagev1.StorageClass
	// Volumes may include some that have nothing to do with the claim.
	Volumes []Volume
	Circumstances
}

// Circumstances are the facts about a claim that the claim does not show.
type Circumstances struct {
	// HasOperation reports that the driver may have created a volume for the claim, or may be doing so.
	HasOperation bool
	// NamespaceCreated is when the namespace of the claim was created. While it is zero, no volume counts as older; see
	// Decision.NeedsNamespace.
	NamespaceCreated time.Time
}

// Volume is a PersistentVolume with its delete delay.
type Volume struct {
	PV *corev1.PersistentVolume
	// Delay is the one that runs or, until the volume is released, the one that it will have.
	Delay provisioning.DeletionDelay
}

// VolumeOf returns the Volume of pv, for a caller that has not seen its release before now. class may be nil.
func VolumeOf(s provisioning.Settings, pv *corev1.PersistentVolume, class *storagev1.StorageClass, now time.Time) Volume {
	// Only a volume that asks for its deletion has a delay, so the question is put as if this one did.
	released := *pv
	released.DeletionTimestamp, released.Status.Phase = nil, corev1.VolumeReleased
	released.Spec.ClaimRef = &corev1.ObjectReference{UID: "any"}
	return Volume{PV: pv, Delay: s.DeletionDelay(&released, class, now)}
}

// Action is what happens to a claim.
type Action int

// The actions.
const (
	// Provision: the claim is treated like that of any other class.
	Provision Action = iota
	// Bind: the UID of the claim is written into the claimRef of the PersistentVolume.
	Bind
	// AwaitRelease: kube-controller-manager has not released the PersistentVolume from the earlier claim yet.
	AwaitRelease
	// AwaitBinding: the PersistentVolume is the claim's, and kube-controller-manager has not bound the two yet.
	AwaitBinding
	// AwaitUser: the claim waits until somebody chooses a volume or corrects an object.
	AwaitUser
)

// Decision is the result of Decide. With any action but Provision, CreateVolume must not be called.
type Decision struct {
	Action Action
	// PV is the PersistentVolume that the claim gets; nil for Provision and AwaitUser.
	PV *corev1.PersistentVolume
	// Cause says what the claim waits for and, with AwaitUser, the way out; nil for Provision and Bind.
	Cause error
	// PassedOver are the volumes of earlier claims of this name that the claim does not get, sorted by name.
	PassedOver []PassedOver
	// NeedsNamespace reports that the decision is not final: it must be made again with Facts.NamespaceCreated.
	NeedsNamespace bool
}

// PassedOver is a volume that a claim does not get.
type PassedOver struct {
	PV     *corev1.PersistentVolume
	Reason Reason
}

// Reason is why a volume is passed over.
type Reason int

// The reasons.
const (
	// candidate is no reason: the claim may get the volume.
	candidate Reason = iota
	// Unprotected: the volume has neither Retain nor a delete delay.
	Unprotected
	// TooLate: the claim was created after the end of the delay.
	TooLate
	// VolumeOptsOut and ClaimOptsOut: that object has the value Never. With the latter, the volume must get it too, or the
	// next claim would find two volumes.
	VolumeOptsOut
	ClaimOptsOut
	// HasOwnVolume: the claim is of a kind that never gets an earlier volume.
	HasOwnVolume
	// BeingDeleted: DeleteVolume may have been called, or the PersistentVolume is being deleted.
	BeingDeleted
	// OlderThanNamespace: another tenant may have the name of the namespace now.
	OlderThanNamespace
)

// Unexpected reports whether the user may count on the volume, and so must be warned.
func (r Reason) Unexpected() bool { return r == BeingDeleted || r == OlderThanNamespace }

// IsPending reports whether the claim waits for any volume, as opposed to one that it names.
func IsPending(claim *corev1.PersistentVolumeClaim) bool {
	return claim != nil && claim.Spec.VolumeName == "" && claim.DeletionTimestamp == nil
}

// Applies reports whether this driver serves the class, which may be nil, and the class asks for rebinding.
func Applies(s provisioning.Settings, class *storagev1.StorageClass) bool {
	return Enabled(class) && s.Serves(class.Provisioner)
}

// Decide returns what happens to the claim.
func Decide(f Facts) Decision {
	// An operation must run to its end, or its volume would leak.
	if !IsPending(f.Claim) || !Applies(f.Settings, f.Class) || f.HasOperation {
		return Decision{}
	}
	if err := CheckClass(f.Class); err != nil {
		return Decision{Action: AwaitUser, Cause: err}
	}
	volumes := slices.DeleteFunc(slices.Clone(f.Volumes), func(v Volume) bool { return !f.isNamesake(v.PV) })
	slices.SortFunc(volumes, func(a, b Volume) int { return cmp.Compare(a.PV.Name, b.PV.Name) })

	var d Decision
	var candidates []*corev1.PersistentVolume
	for _, v := range volumes {
		if f.isPromised(v.PV) {
			return f.awaitBinding(v.PV)
		}
		reason := f.reasonAgainst(v)
		if reason == candidate {
			candidates = append(candidates, v.PV)
		} else {
			d.PassedOver = append(d.PassedOver, PassedOver{PV: v.PV, Reason: reason})
		}
		affected := reason == candidate || reason == ClaimOptsOut
		d.NeedsNamespace = d.NeedsNamespace || affected && f.lacksNamespace()
	}
	if len(candidates) > 0 {
		d.Action, d.PV, d.Cause = f.choose(candidates)
	}
	return d
}

// MayGet reports whether Decide may give the volume to the claim, now or when the obstacles that it waits for are
// gone. f.Volumes is not used, and f.Claim may be nil.
func MayGet(f Facts, v Volume) bool {
	// A chart removes and creates class and claim together, so a class that is missing may be about to ask for it.
	classAllows := f.Class == nil && f.Claim != nil && volume.ClassName(f.Claim) != "" || Applies(f.Settings, f.Class)
	return classAllows && IsPending(f.Claim) && !f.HasOperation && f.isNamesake(v.PV) && f.reasonAgainst(v) == candidate
}

func (f Facts) lacksNamespace() bool { return ChecksNamespace(f.Class) && f.NamespaceCreated.IsZero() }

// isNamesake reports whether pv is of the claim's driver and class, and refers to a claim of its name.
func (f Facts) isNamesake(pv *corev1.PersistentVolume) bool {
	ref := pv.Spec.ClaimRef
	return ref != nil && ref.Namespace == f.Claim.Namespace && ref.Name == f.Claim.Name &&
		f.Settings.OursPV(pv) && storagehelpers.GetPersistentVolumeClass(pv) == volume.ClassName(f.Claim)
}

// isPromised reports whether kube-controller-manager has the order to bind pv to the claim, whatever this package
// decides: claimRef has the claim's UID, or an administrator has removed the UID and the volume fits.
func (f Facts) isPromised(pv *corev1.PersistentVolume) bool {
	uid := pv.Spec.ClaimRef.UID
	return pv.DeletionTimestamp == nil && (uid == f.Claim.UID || uid == "" && misfit(f.Claim, pv) == "")
}

func (f Facts) awaitBinding(pv *corev1.PersistentVolume) Decision {
	// A volume that does not fit is never bound. The user can still give it up.
	if difference := misfit(f.Claim, pv); difference != "" {
		if optsOut(f.Claim.Annotations) || optsOut(pv.Annotations) {
			return Decision{}
		}
		return Decision{Action: AwaitUser, Cause: errMisfit(f.Claim, pv, difference)}
	}
	return Decision{Action: AwaitBinding, PV: pv, Cause: errNotBound(pv)}
}

// reasonAgainst returns why the claim does not get the volume of an earlier claim of its name.
func (f Facts) reasonAgainst(v Volume) Reason {
	pv := v.PV
	wanted := !optsOut(f.Claim.Annotations) && !needsOwnVolume(f.Claim)
	retained := pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
	switch {
	case optsOut(pv.Annotations):
		return VolumeOptsOut
	case !retained && v.Delay.Duration == 0 && v.Delay.Err == nil && !DeletionBegun(pv):
		return Unprotected
	case wanted && DeletionBegun(pv):
		return BeingDeleted
	case DeletionBegun(pv), !retained && !f.cameInTime(v):
		return TooLate
	case ChecksNamespace(f.Class) && pv.CreationTimestamp.Time.Before(f.NamespaceCreated):
		if !wanted {
			return HasOwnVolume // Nobody misses it, and this claim has no say about it.
		}
		return OlderThanNamespace
	case optsOut(f.Claim.Annotations):
		return ClaimOptsOut
	case !wanted:
		return HasOwnVolume
	case pv.DeletionTimestamp != nil:
		return BeingDeleted
	}
	return candidate
}

// cameInTime reports whether the claim was created before the end of the volume's delay. When the sidecar gets to see
// the claim does not matter.
func (f Facts) cameInTime(v Volume) bool {
	delayHasBegun := v.PV.Status.Phase == corev1.VolumeReleased
	return !delayHasBegun || v.Delay.Holds(f.Claim.CreationTimestamp.Time)
}

// needsOwnVolume reports whether the claim asks for certain content or a certain volume, or lives only as long as a pod.
func needsOwnVolume(claim *corev1.PersistentVolumeClaim) bool {
	owner := metav1.GetControllerOfNoCopy(claim)
	ephemeral := owner != nil && owner.APIVersion == "v1" && owner.Kind == "Pod"
	return ephemeral || claim.Spec.DataSource != nil || claim.Spec.DataSourceRef != nil || claim.Spec.Selector != nil
}

// choose returns what happens to a claim that has at least one candidate.
func (f Facts) choose(candidates []*corev1.PersistentVolume) (Action, *corev1.PersistentVolume, error) {
	// With a misspelled "false", the claim would get the data that its user wants to be rid of.
	if err := checkValue("the claim", f.Claim.Annotations); err != nil {
		return AwaitUser, nil, err
	}
	if i := slices.IndexFunc(candidates, awaitsRelease); i >= 0 {
		return AwaitRelease, candidates[i], errNotReleased(candidates[i])
	}
	if len(candidates) > 1 {
		return AwaitUser, nil, errSeveral(f.Claim, candidates)
	}
	pv := candidates[0]
	if difference := misfit(f.Claim, pv); difference != "" {
		return AwaitUser, nil, errMisfit(f.Claim, pv, difference)
	}
	return Bind, pv, nil
}

// awaitsRelease reports whether the phase of pv does not show yet that the claim in its claimRef is gone.
func awaitsRelease(pv *corev1.PersistentVolume) bool {
	settled := pv.Status.Phase == corev1.VolumeReleased || pv.Status.Phase == corev1.VolumeFailed
	return !settled && pv.Spec.ClaimRef.UID != ""
}
