package rebind

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/delay"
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
	return Volume{PV: pv, Delay: s.DeletionDelay(delay.AsReleased(pv), class, now)}
}

func (v Volume) isRetained() bool {
	return v.PV.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
}

// phaseChanged returns when the volume was last bound or released; its creation if Kubernetes does not tell.
func (v Volume) phaseChanged() time.Time {
	return cmp.Or(v.PV.Status.LastPhaseTransitionTime, &v.PV.CreationTimestamp).Time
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
	// AwaitHandover: kube-controller-manager has not named the provisioner yet, and may choose an Available volume.
	AwaitHandover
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

// Applies reports whether this driver serves the class, which may be nil, and the class asks for rebinding.
func Applies(s provisioning.Settings, class *storagev1.StorageClass) bool {
	return Enabled(class) && s.Serves(class.Provisioner)
}

// Decide returns what happens to the claim.
func Decide(f Facts) Decision {
	// An operation must run to its end, or its volume would leak.
	if !IsWaiting(f.Claim) || !Applies(f.Settings, f.Class) || f.HasOperation {
		return Decision{}
	}
	volumes := f.namesakes()
	if namesVolume(f.Claim) {
		return f.decideNamed(volumes)
	}
	if err := CheckClass(f.Class); err != nil {
		return Decision{Action: AwaitUser, Cause: err}
	}
	if i := slices.IndexFunc(volumes, f.isPromised); i >= 0 {
		return f.awaitBinding(volumes[i])
	}
	return f.decideAmong(volumes)
}

// decideNamed decides about a claim that names its volume. That settles the choice, and gives no right to the volume.
func (f Facts) decideNamed(volumes []Volume) Decision {
	i := slices.IndexFunc(volumes, func(v Volume) bool { return v.PV.Name == f.Claim.Spec.VolumeName })
	if i < 0 {
		return Decision{}
	}
	// Kubernetes binds a volume that is reserved by name alone, but not to a claim that is Lost.
	uid := volumes[i].PV.Spec.ClaimRef.UID
	if needsNoHelp := uid == f.Claim.UID || uid == "" && f.Claim.Status.Phase != corev1.ClaimLost; needsNoHelp || f.wasRescued(volumes[i]) {
		return Decision{}
	}
	if err := CheckClass(f.Class); err != nil {
		return Decision{Action: AwaitUser, Cause: err}
	}
	if pv := volumes[i].PV; RestoredByVelero(f.Claim) && !DeletionBegun(pv) && pv.DeletionTimestamp == nil {
		return Decision{Action: AwaitUser, Cause: errRestored(f.Claim, volumes[i])}
	}
	d := f.decideAmong(volumes[i : i+1])
	if d.Action == Provision {
		return Decision{Action: AwaitUser, Cause: errNamedInVain(f.Claim, d.PassedOver[0])}
	}
	return d
}

// wasRescued reports whether undelete has taken the volume from this very claim. In a namespace that is being deleted, such
// a claim is Lost before it is terminating. Binding the two again would end the reservation.
func (f Facts) wasRescued(v Volume) bool {
	claimCameFirst := v.PV.Status.Phase == corev1.VolumeBound || f.Claim.CreationTimestamp.Time.Before(v.phaseChanged())
	return v.IsReserved() && v.isRetained() && claimCameFirst
}

func (f Facts) decideAmong(volumes []Volume) (d Decision) {
	var candidates []Volume
	for _, v := range volumes {
		reason := f.reasonAgainst(v)
		if reason == candidate {
			candidates = append(candidates, v)
		} else {
			d.PassedOver = append(d.PassedOver, PassedOver{Volume: v, Reason: reason})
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

// namesakes returns the volumes that concern the claim, sorted by name.
func (f Facts) namesakes() []Volume {
	volumes := slices.DeleteFunc(slices.Clone(f.Volumes), func(v Volume) bool { return !f.isNamesake(v.PV) })
	slices.SortFunc(volumes, func(a, b Volume) int { return cmp.Compare(a.PV.Name, b.PV.Name) })
	return volumes
}

// isNamesake reports whether pv is of the claim's driver and class, and refers to a claim of its name.
func (f Facts) isNamesake(pv *corev1.PersistentVolume) bool {
	ref := pv.Spec.ClaimRef
	return ref != nil && ref.Namespace == f.Claim.Namespace && ref.Name == f.Claim.Name &&
		f.Settings.OursPV(pv) && storagehelpers.GetPersistentVolumeClass(pv) == volume.ClassName(f.Claim)
}

// isPromised reports whether kube-controller-manager has the order to bind v to the claim, whatever this package
// decides: claimRef has the claim's UID, or an administrator has removed the UID and the volume fits.
func (f Facts) isPromised(v Volume) bool {
	uid := v.PV.Spec.ClaimRef.UID
	return v.PV.DeletionTimestamp == nil && (uid == f.Claim.UID || uid == "" && Misfit(f.Claim, v.PV) == "")
}

func (f Facts) awaitBinding(v Volume) Decision {
	// A volume that does not fit is never bound. The user can still give it up.
	if difference := Misfit(f.Claim, v.PV); difference != "" {
		if optsOut(f.Claim.Annotations) || Excluded(v.PV) {
			return Decision{}
		}
		return Decision{Action: AwaitUser, Cause: errMisfit(f.Claim, v, difference)}
	}
	return Reserved(v.PV)
}

// Reserved returns the decision about a claim for which pv is reserved, as it is after BindPatch.
func Reserved(pv *corev1.PersistentVolume) Decision {
	return Decision{Action: AwaitBinding, PV: pv, Cause: errNotBound(pv)}
}

// choose returns what happens to a claim that has at least one candidate.
func (f Facts) choose(candidates []Volume) (Action, *corev1.PersistentVolume, error) {
	// With a misspelled "false", the claim would get the data that its user wants to be rid of.
	if err := checkValue("the PVC", f.Claim.Annotations); err != nil {
		return AwaitUser, nil, err
	}
	slices.SortStableFunc(candidates, func(a, b Volume) int { return compareRelease(b, a) }) // A message names only the first few.
	// An older volume probably has the latest data, but only an administrator knows whose that is.
	if older := slices.DeleteFunc(slices.Clone(candidates), f.isOfThisTenant); len(older) > 0 {
		return AwaitUser, nil, errNeedsAdministrator(f.Claim, older[0], mayBeLatest(candidates))
	}
	for _, v := range candidates {
		if awaitsRelease(v.PV) {
			return AwaitRelease, v.PV, errNotReleased(v.PV)
		}
	}
	if len(candidates) > 1 {
		return AwaitUser, nil, errSeveral(f.Claim, candidates)
	}
	v := candidates[0]
	if difference := Misfit(f.Claim, v.PV); difference != "" {
		return AwaitUser, nil, errMisfit(f.Claim, v, difference)
	}
	if AwaitsHandover(f.Settings, f.Claim, f.Class) {
		return AwaitHandover, v.PV, errNotHandedOver(v.PV)
	}
	return Bind, v.PV, nil
}

// awaitsRelease reports whether the phase of pv does not show yet that the claim in its claimRef is gone.
func awaitsRelease(pv *corev1.PersistentVolume) bool {
	settled := pv.Status.Phase == corev1.VolumeReleased || pv.Status.Phase == corev1.VolumeFailed
	return !settled && pv.Spec.ClaimRef.UID != ""
}
