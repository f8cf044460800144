package rebind

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
)

// BindingFacts has the objects that determine whether a recreated claim gets the volume of an earlier
// claim with the same name. They are read-only.
type BindingFacts struct {
	Settings provisioning.Settings
	// Claim must have been read after Volumes. In the other order, a volume could belong to a later
	// claim with the same name.
	Claim *corev1.PersistentVolumeClaim
	// Class is the StorageClass that the claim names, or nil if that does not exist.
	Class *storagev1.StorageClass
	// Volumes are the volumes to consider. Those that are unrelated to the claim are ignored.
	Volumes []PVWithDelay
	Circumstances
}

// Circumstances are the facts about a claim that cannot be read from the claim itself.
type Circumstances struct {
	// HasOperation reports that the driver may have created a volume for the claim, or may be doing so.
	HasOperation bool
	// NamespaceCreated is when the claim's namespace was created. While it is zero, no volume
	// counts as older than the namespace; see Decision.NeedsNamespace.
	NamespaceCreated time.Time
}

// PVWithDelay is a PersistentVolume with its delete delay, the time for which it is kept after its release.
type PVWithDelay struct {
	PV *corev1.PersistentVolume
	// Delay is the running delay. If the volume is not released yet, it is the delay that will apply.
	Delay provisioning.DeletionDelay
}

// VolumeOf returns the PVWithDelay of pv. class may be nil. If pv does not record when it was released,
// its delay counts from now.
func VolumeOf(
	settings provisioning.Settings, pv *corev1.PersistentVolume, class *storagev1.StorageClass, now time.Time,
) PVWithDelay {
	// Only a volume that is to be deleted has a delay, so compute it as if pv were such a volume.
	return PVWithDelay{PV: pv, Delay: settings.DeletionDelay(delay.AsReleased(pv), class, now)}
}

func (v PVWithDelay) isRetained() bool {
	return v.PV.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
}

// phaseChangedAt returns when the volume last changed its phase. If Kubernetes has not recorded
// that, it returns when the volume was created.
func (v PVWithDelay) phaseChangedAt() time.Time {
	return cmp.Or(v.PV.Status.LastPhaseTransitionTime, &v.PV.CreationTimestamp).Time
}

// Action is what happens to a claim.
type Action int

const (
	// Provision means that the claim is treated as in a class that does not rebind.
	Provision Action = iota
	// Bind means that the claim's UID must be written into the claimRef of the PersistentVolume.
	Bind
	// AwaitRelease means that kube-controller-manager has not released the PersistentVolume from
	// the earlier claim yet.
	AwaitRelease
	// AwaitBinding means that the PersistentVolume is reserved for the claim, but
	// kube-controller-manager has not bound the two yet.
	AwaitBinding
	// AwaitUser means that the claim waits until somebody chooses a volume or corrects an object.
	AwaitUser
	// AwaitHandover means that kube-controller-manager has not named the provisioner on the claim
	// yet, and may still choose an Available volume.
	AwaitHandover
)

// Decision is the result of Decide. With any action but Provision, CreateVolume must not be called.
type Decision struct {
	Action Action
	// PV is the PersistentVolume that the claim gets. It is nil for Provision and AwaitUser.
	PV *corev1.PersistentVolume
	// Cause says what the claim waits for and, for AwaitUser, how to end the wait. It is nil for
	// Provision and Bind.
	Cause error
	// PassedOver are the earlier volumes that the claim does not get, sorted by name.
	PassedOver []PassedOver
	// NeedsNamespace means that the decision is provisional. The caller must set
	// BindingFacts.NamespaceCreated and decide again.
	NeedsNamespace bool
}

// Applies reports whether this driver serves the class (which may be nil), and the class rebinds.
func Applies(settings provisioning.Settings, class *storagev1.StorageClass) bool {
	return Enabled(class) && settings.Serves(class.Provisioner)
}

// Decide returns whether the claim gets an earlier volume, gets a new one, or has to wait.
func Decide(facts BindingFacts) Decision {
	// Once CreateVolume may have been called, provisioning must finish, or that volume would leak.
	if !IsWaiting(facts.Claim) || !Applies(facts.Settings, facts.Class) || facts.HasOperation {
		return Decision{}
	}

	volumes := facts.namesakes()
	if namesVolume(facts.Claim) {
		return facts.decideForVolumeName(volumes)
	}
	if err := CheckClass(facts.Class); err != nil {
		return Decision{Action: AwaitUser, Cause: err}
	}
	if i := slices.IndexFunc(volumes, facts.isReservedForClaim); i >= 0 {
		return facts.awaitBinding(volumes[i])
	}
	return facts.decideAmong(volumes)
}

// decideForVolumeName decides about a claim that sets spec.volumeName. The name settles which
// volume the claim wants, but the claim must still pass the usual checks to get that volume.
func (f BindingFacts) decideForVolumeName(volumes []PVWithDelay) Decision {
	i := slices.IndexFunc(volumes, func(v PVWithDelay) bool { return v.PV.Name == f.Claim.Spec.VolumeName })
	if i < 0 {
		return Decision{}
	}

	// Kubernetes binds the volume by itself if claimRef has the claim's UID, or if claimRef has no UID
	// and the claim is not Lost. A volume that was undeleted from this claim must not be bound to it.
	uid := volumes[i].PV.Spec.ClaimRef.UID
	if kubernetesBinds := uid == f.Claim.UID ||
		uid == "" && f.Claim.Status.Phase != corev1.ClaimLost; kubernetesBinds || f.wasUndeletedFromClaim(volumes[i]) {
		return Decision{}
	}

	if err := CheckClass(f.Class); err != nil {
		return Decision{Action: AwaitUser, Cause: err}
	}
	// Velero could overwrite the data. A volume that is being deleted is refused below instead.
	if pv := volumes[i].PV; RestoredByVelero(f.Claim) && !DeletionBegun(pv) && pv.DeletionTimestamp == nil {
		return Decision{Action: AwaitUser, Cause: errRestored(f.Claim, volumes[i])}
	}

	decision := f.decideAmong(volumes[i : i+1])
	if decision.Action == Provision {
		// The claim may not get the volume that it names, and it cannot get a new volume either.
		return Decision{Action: AwaitUser, Cause: errNamedVolumeRefused(f.Claim, decision.PassedOver[0])}
	}
	return decision
}

// wasUndeletedFromClaim reports whether the undelete command has taken the volume from this claim,
// and reserved it for the next claim with the same name. In a namespace that is being deleted, this
// claim then becomes Lost before it is terminating. Binding it again would end the reservation.
func (f BindingFacts) wasUndeletedFromClaim(v PVWithDelay) bool {
	claimCameFirst := v.PV.Status.Phase == corev1.VolumeBound ||
		f.Claim.CreationTimestamp.Time.Before(v.phaseChangedAt())
	return v.IsReserved() && v.isRetained() && claimCameFirst
}

// decideAmong divides the volumes into candidates, which the claim may get, and volumes that are
// passed over. It then chooses among the candidates.
func (f BindingFacts) decideAmong(volumes []PVWithDelay) (decision Decision) {
	var candidates []PVWithDelay
	for _, v := range volumes {
		reason := f.reasonAgainst(v)
		if reason == candidate {
			candidates = append(candidates, v)
		} else {
			decision.PassedOver = append(decision.PassedOver, PassedOver{PVWithDelay: v, Reason: reason})
		}

		// The age of the namespace matters if the claim may get the volume, or if its opt-out would
		// be copied to the volume.
		affected := reason == candidate || reason == ClaimOptsOut
		decision.NeedsNamespace = decision.NeedsNamespace || affected && f.lacksNamespace()
	}

	if len(candidates) > 0 {
		decision.Action, decision.PV, decision.Cause = f.choose(candidates)
	}
	return decision
}

// MayGet reports whether Decide may give the volume to the claim, either now or after a wait. The
// deleter must keep such a volume. facts.Volumes is not used, and facts.Claim may be nil.
func MayGet(facts BindingFacts, v PVWithDelay) bool {
	// A Helm chart can delete and recreate the class together with the claim. So if the claim names
	// a class that is missing, that class may be about to return and ask for rebinding.
	classAllows := facts.Class == nil && facts.Claim != nil && volume.ClassName(facts.Claim) != "" ||
		Applies(facts.Settings, facts.Class)
	return classAllows && IsPending(facts.Claim) && !facts.HasOperation &&
		facts.isNamesake(v.PV) && facts.reasonAgainst(v) == candidate
}

func (f BindingFacts) lacksNamespace() bool {
	return ChecksNamespace(f.Class) && f.NamespaceCreated.IsZero()
}

// namesakes returns the volumes of claims with this claim's name (see isNamesake), sorted by name.
func (f BindingFacts) namesakes() []PVWithDelay {
	volumes := slices.DeleteFunc(slices.Clone(f.Volumes), func(v PVWithDelay) bool { return !f.isNamesake(v.PV) })
	slices.SortFunc(volumes, func(a, b PVWithDelay) int { return cmp.Compare(a.PV.Name, b.PV.Name) })
	return volumes
}

// isNamesake reports whether pv has the claim's driver and class, and the claim's namespace and
// name in its claimRef.
func (f BindingFacts) isNamesake(pv *corev1.PersistentVolume) bool {
	ref := pv.Spec.ClaimRef
	return ref != nil && ref.Namespace == f.Claim.Namespace && ref.Name == f.Claim.Name &&
		f.Settings.OursPV(pv) && storagehelpers.GetPersistentVolumeClass(pv) == volume.ClassName(f.Claim)
}

// isReservedForClaim reports whether kube-controller-manager tries to bind v to the claim, whatever
// this package decides. That happens if claimRef has the claim's UID. It also happens if an
// administrator has removed the UID, and the volume fits the claim.
func (f BindingFacts) isReservedForClaim(v PVWithDelay) bool {
	uid := v.PV.Spec.ClaimRef.UID
	return v.PV.DeletionTimestamp == nil &&
		(uid == f.Claim.UID || uid == "" && Misfit(f.Claim, v.PV) == "")
}

// awaitBinding decides about a claim for which v is already reserved.
func (f BindingFacts) awaitBinding(v PVWithDelay) Decision {
	// Kubernetes won't bind a volume that does not fit. The claim waits, unless the user gives the
	// volume up by opting the claim or the volume out of rebinding.
	if difference := Misfit(f.Claim, v.PV); difference != "" {
		if optsOut(f.Claim.Annotations) || Excluded(v.PV) {
			return Decision{}
		}
		return Decision{Action: AwaitUser, Cause: errMisfit(f.Claim, v, difference)}
	}
	return Reserved(v.PV)
}

// Reserved returns the decision for a claim for which pv is reserved, as it is after BindPatch.
func Reserved(pv *corev1.PersistentVolume) Decision {
	return Decision{Action: AwaitBinding, PV: pv, Cause: errNotBound(pv)}
}

// choose decides about a claim that has at least one candidate, an earlier volume that it may get.
func (f BindingFacts) choose(candidates []PVWithDelay) (Action, *corev1.PersistentVolume, error) {
	// An unknown value may be a misspelled "false". The claim must not get data that its user rejects.
	if err := checkValue("the PVC", f.Claim.Annotations); err != nil {
		return AwaitUser, nil, err
	}

	// Put the latest release first, because a message names only the first few volumes.
	slices.SortStableFunc(candidates, func(a, b PVWithDelay) int { return compareRelease(b, a) })

	// A candidate that is older than the namespace was probably restored manually, and has the
	// latest data. Only an administrator knows whose data that is.
	if older := slices.DeleteFunc(slices.Clone(candidates), f.passesNamespaceCheck); len(older) > 0 {
		return AwaitUser, nil, errNeedsAdministrator(f.Claim, older[0], mayBeLatest(candidates))
	}

	for _, v := range candidates {
		if awaitsRelease(v.PV) {
			return AwaitRelease, v.PV, errNotReleased(v.PV)
		}
	}
	if len(candidates) > 1 {
		return AwaitUser, nil, errSeveralCandidates(f.Claim, candidates)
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

// awaitsRelease reports whether pv still refers to a claim by UID, and is neither Released nor Failed.
func awaitsRelease(pv *corev1.PersistentVolume) bool {
	return !volume.ShowsRelease(pv) && pv.Spec.ClaimRef.UID != ""
}
