package deleted

import (
	"cmp"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// state is what a volume is to the claim in its claimRef. The phase does not tell, because it lags behind.
type state int

const (
	// inUse: the claim exists, and has the volume or is about to get it.
	inUse state = iota
	// released: the claim is gone, or has got another volume.
	released
	// reserved: the next claim of the name gets the volume.
	reserved
	// terminating: the claim or its namespace is being deleted, so the volume is released when the pods have stopped.
	terminating
)

// stateOf returns the state of pv, which must have a claimRef. claim is the one with that name; nil for none.
func stateOf(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) state {
	switch uid := pv.Spec.ClaimRef.UID; {
	case uid == "" && claim != nil && claim.Spec.VolumeName == pv.Name && !guard.AsksByName(claim):
		return inUse
	case uid == "":
		return reserved
	case claim == nil, claim.UID != uid, hasOtherVolume(claim, pv):
		return released
	}
	return inUse
}

func hasOtherVolume(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) bool {
	return claim.Spec.VolumeName != "" && claim.Spec.VolumeName != pv.Name
}

func showsRelease(pv *corev1.PersistentVolume) bool {
	return pv.Status.Phase == corev1.VolumeReleased || pv.Status.Phase == corev1.VolumeFailed
}

// volume is a PersistentVolume that has a claimRef.
type volume struct {
	pv     *corev1.PersistentVolume
	claim  types.NamespacedName
	state  state
	class  *storagev1.StorageClass // nil if it is gone
	driver *driver
	// heldBy is the deleted claim that still has the volume, even if that is reserved by now; nil for none.
	heldBy *corev1.PersistentVolumeClaim
	// boundTo is the living claim that has the volume, even if it is Lost; nil for none.
	boundTo *corev1.PersistentVolumeClaim
	// With attachmentsErr, attachments may lack some.
	attachments    []*storagev1.VolumeAttachment
	attachmentsErr error
	// lastReceipt is the result of receiptOf.
	lastReceipt receipt
	// loss is empty unless the volume is local to a node that no longer exists.
	loss string
}

// newVolume takes the claim with the name in the claimRef of pv, or nil.
func (s *snapshot) newVolume(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim, d *driver) *volume {
	v := &volume{pv: pv, claim: guard.ClaimOf(pv), driver: d, class: s.inventory.Classes[storagehelpers.GetPersistentVolumeClass(pv)]}
	v.attachments, v.attachmentsErr, v.lastReceipt = s.attachments[pv.Name], s.attachmentsErr, receiptOf(pv)
	v.loss = s.nodes.Loss(pv)
	switch v.state = stateOf(pv, claim); {
	case !s.isDeleted(claim), v.state == released:
	case pv.Spec.ClaimRef.UID == "":
		v.state = reserved
		if claim.Spec.VolumeName == pv.Name {
			v.heldBy = claim
		}
	case showsRelease(pv): // The claim went after it was read, so the deletion of the volume may have begun.
		v.state = released
	default:
		v.state, v.heldBy = terminating, claim
	}
	if v.state == inUse && claim.UID == pv.Spec.ClaimRef.UID && claim.Spec.VolumeName == pv.Name {
		v.boundTo = claim
	}
	return v
}

// isDeleted reports whether the claim, which may be nil, is terminating, or is about to go with its namespace or its pod.
func (s *snapshot) isDeleted(claim *corev1.PersistentVolumeClaim) bool {
	return claim != nil && (!s.deletedAt(claim).IsZero() || isDoomed(claim))
}

func (s *snapshot) deletedAt(claim *corev1.PersistentVolumeClaim) time.Time {
	if claim == nil {
		return time.Time{}
	}
	return cmp.Or(claim.DeletionTimestamp, &metav1.Time{Time: s.namespaces[claim.Namespace].deleted}).Time
}

// driver is what can be seen of the sidecar of one driver.
type driver struct {
	name    string
	volumes []*corev1.PersistentVolume
	records []operations.Record
	objects guard.Objects
	pods    []*corev1.Pod
	// original and ours say which program is seen to serve the driver. Both may be false.
	original, ours bool
	// isActive reports that a sidecar of either program is seen to work.
	isActive bool
	// flagSeen reports that --delete-delay is known.
	flagSeen bool
	// notCSI marks the entry that stands for all other provisioners, and for static volumes.
	notCSI bool
}

// ignoresDelays says why no delete delay applies to the driver's volumes; "" if one may.
func (d *driver) ignoresDelays() string {
	switch {
	case d.notCSI:
		return "it is not a CSI volume, so no delete delay applies"
	case d.original:
		return "external-provisioner deletes a released volume immediately"
	}
	return ""
}

// index sorts the PersistentVolumes by driver and by claim.
func (s *snapshot) index() {
	s.drivers = map[string]*driver{}
	for _, pv := range s.pvs {
		s.inventory.NoteVolume(pv)
		name := locate.VolumeDriver(pv)
		if s.drivers[name] == nil {
			s.drivers[name] = &driver{name: name, notCSI: name == locate.NoDriver}
		}
		s.drivers[name].volumes = append(s.drivers[name].volumes, pv)
	}
	for _, r := range operations.RecordsOf(s.inventory.Leases) {
		if d := s.drivers[locate.Described(r).Driver]; d != nil {
			d.records = append(d.records, r)
		}
	}
	names := filter(slices.Collect(maps.Keys(s.drivers)), func(name string) bool { return name != locate.NoDriver })
	s.inventory.Assign(names...)
	for _, name := range names {
		s.findSidecar(name, s.drivers[name])
	}
	s.indexClaims()
}

// indexClaims sets byClaim. It must be repeated after a claim or a PersistentVolume has changed.
func (s *snapshot) indexClaims() {
	s.byClaim = map[types.NamespacedName][]*volume{}
	for _, pv := range s.pvs {
		if s.covers(pv) {
			v := s.newVolume(pv, s.claims[guard.ClaimOf(pv)], s.drivers[locate.VolumeDriver(pv)])
			s.byClaim[v.claim] = append(s.byClaim[v.claim], v)
		}
	}
}

func (s *snapshot) findSidecar(name string, d *driver) {
	sidecars, leadership := s.inventory.SidecarsOf(name), s.inventory.Leadership(name, d.records, s.now)
	d.original, d.ours = leadership.RunsOriginal(sidecars...), leadership.RunsOurs(sidecars...)
	d.isActive = d.ours || s.inventory.Health(name, leadership, "", s.now).State == locate.Active
	d.pods = locate.PodsOf(sidecars)
	opts := s.caller
	if len(sidecars) > 0 && sidecars[0].Options != nil {
		opts = sidecars[0].Options.Options
	}
	settings, flag := opts.Provisioning.Settings, leadership.DeleteDelay(s.caller, sidecars...)
	settings.DeleteDelay, d.flagSeen = ptr.Deref(flag, 0), flag != nil
	lists := waits.Lists{Driver: name, Volumes: d.volumes, All: s.pvs, Claims: s.claims, Classes: s.inventory.Classes, Attachments: s.attachments}
	d.objects = lists.Objects(settings, opts.Node.Enabled, s.now)
	d.objects.Circumstances = func(claim *corev1.PersistentVolumeClaim) rebind.Circumstances {
		return rebind.Circumstances{NamespaceCreated: s.namespaces[claim.Namespace].created}
	}
}

// volumes returns those that match, sorted by name.
func (s *snapshot) volumes(matches func(*volume) bool) (found []*volume) {
	for _, namesakes := range s.byClaim {
		for _, v := range namesakes {
			if matches(v) {
				found = append(found, v)
			}
		}
	}
	slices.SortFunc(found, func(a, b *volume) int { return cmp.Compare(a.pv.Name, b.pv.Name) })
	return found
}

// volumeOf returns the volume that the claim names, or nil if there is none that refers back to it.
func (s *snapshot) volumeOf(claim *corev1.PersistentVolumeClaim) *volume {
	return cmp.Or(filter(s.byClaim[keyOf(claim)], func(v *volume) bool { return v.pv.Name == claim.Spec.VolumeName })...)
}

func keyOf(claim *corev1.PersistentVolumeClaim) types.NamespacedName {
	return types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}
}

// isRecreated reports whether the claim has a new volume while an earlier one waits. What a rescue or a migration has left
// over doesn't count.
func (s *snapshot) isRecreated(claim *corev1.PersistentVolumeClaim) bool {
	current := s.volumeOf(claim)
	isEarlier := func(v *volume) bool { return v.lacksClaim() && !s.isPassedOver(v, request{}) }
	return current != nil && current.state == inUse && !current.isRescued() && slices.ContainsFunc(s.byClaim[current.claim], isEarlier)
}

func (v *volume) lacksClaim() bool { return v.state != inUse }

// isEndangered reports whether only a pod keeps the volume from being erased, and Retain would come in time.
func (s *snapshot) isEndangered(v *volume) bool {
	if guard.Retains(v.pv) {
		return false
	}
	return v.heldBy != nil || v.isVanishing() || (v.awaitsDetach() && !v.safety(s.now).covers(s.now))
}

// mayBeCollected reports whether a write to the Terminating PersistentVolume can make its driver
// erase the volume.
func (v *volume) mayBeCollected() bool { return retention.MayBeCollected(v.pv, v.driver.pods) }

// ignoresRetain reports whether Retain would not keep the data, so that it is neither set nor promised.
func (v *volume) ignoresRetain() bool { return v.mayBeCollected() || retention.IsStandIn(v.pv) }

// needsCopy reports whether the data of a deleted claim may be intact, but only a copy can save it.
func (v *volume) needsCopy() bool {
	isCollected := v.isVanishing() && v.mayBeCollected()
	isDeletedStandIn := v.lacksClaim() && retention.IsStandIn(v.pv)
	return isCollected || isDeletedStandIn
}

// mustStayUnchanged reports whether a write could only do harm, or give a false sense of safety.
func (v *volume) mustStayUnchanged() bool { return v.mayBeCollected() || v.needsCopy() }

// copyWarning is the text about a volume that needsCopy or has a repairHazard, without the final period.
func (v *volume) copyWarning() string {
	subject := "PersistentVolume " + v.pv.Name + " of PVC " + v.claim.String()
	if retention.IsStandIn(v.pv) {
		return subject + " cannot be rescued. " + retention.StandInWarning
	}
	return subject + " is being deleted. " + v.repairHazard()
}

// awaitsDetach reports whether the volume has lost its claim, but its deletion cannot have begun because it is still
// attached. external-provisioner waits for that only if the driver can publish volumes, which the attacher's finalizer shows.
func (v *volume) awaitsDetach() bool {
	if !v.lacksClaim() || len(v.attachments) == 0 || v.deletionBegun() {
		return false
	}
	isOurs := v.driver.ours && !v.driver.original && v.driver.objects.Settings.OursPV(v.pv)
	return isOurs || slices.ContainsFunc(v.pv.Finalizers, undo.IsAttacherFinalizer)
}

// mayAwaitDetach reports whether awaitsDetach is unknown, because the attachments cannot be read.
// It doesn't ask which program serves the driver, because such a user can rarely see that either.
func (v *volume) mayAwaitDetach() bool {
	return v.attachmentsErr != nil && len(v.attachments) == 0 && v.lacksClaim() && !v.deletionBegun() && !v.driver.notCSI
}

// mayBeEndangered reports whether only unreadable attachments keep the volume from being urgent.
func (s *snapshot) mayBeEndangered(v *volume) bool {
	return v.mayBeVanishing() || (v.state == released && v.mayAwaitDetach() && !v.safety(s.now).covers(s.now))
}

// isOffered reports whether kube-controller-manager has seen the reservation, or has bound the volume already.
func (v *volume) isOffered() bool {
	return v.state == inUse || (v.state == reserved && v.pv.Status.Phase == corev1.VolumeAvailable)
}

// releasedAt returns when the claim went; zero if that is unknown.
func (v *volume) releasedAt(now time.Time) time.Time {
	switch {
	case v.state != released && v.state != terminating:
		return time.Time{}
	case !showsRelease(v.pv): // The release can come at any moment.
		return now
	}
	return ptr.Deref(v.pv.Status.LastPhaseTransitionTime, metav1.Time{}).UTC()
}

// asReleased returns the PersistentVolume as the deleter sees it after the release. If the time of that is unknown, it
// has the earliest possible one.
func (v *volume) asReleased(now time.Time) *corev1.PersistentVolume {
	pv := delay.AsReleased(v.pv)
	pv.Status.LastPhaseTransitionTime = &metav1.Time{Time: cmp.Or(v.releasedAt(now), waits.CreatedAt(v.pv))}
	// The claim that was removed from claimRef may have been the temporary one.
	if uid := v.pv.Annotations[wellknown.AnnTemporary]; uid != "" && v.state == reserved {
		pv.Spec.ClaimRef = &corev1.ObjectReference{UID: types.UID(uid)}
	}
	return pv
}

// deletionBegun reports whether the sidecar has marked the volume. A patch by hand removes the UID that the mark is
// compared with, so on a reserved volume any mark counts.
func (v *volume) deletionBegun() bool {
	return rebind.DeletionBegun(v.pv) || (v.state == reserved && v.pv.Annotations[wellknown.AnnDeletionBegun] != "")
}

// mayHaveUnseenDelay reports whether --delete-delay applies to the volume, and is unknown.
func (v *volume) mayHaveUnseenDelay() bool {
	canHaveDelay := v.driver.ignoresDelays() == "" && !delay.IsTemporary(v.pv)
	return canHaveDelay && delay.UnknownFlagMayApply(v.class, v.driver.flagSeen)
}

// lossNote says that the volume's node is gone and how to go on, or returns "".
func (v *volume) lossNote() string {
	if v.loss == "" || v.deletionBegun() {
		return ""
	}
	return v.loss + ". " + undo.IfNodeReturns(v.pv) + "."
}

// sidecarNote warns if the volume's driver may not honor its delay or Retain; "" if it does.
func (v *volume) sidecarNote() string {
	switch name := v.driver.name; {
	case v.needsCopy():
		return v.copyWarning() + "."
	case v.driver.ours, v.driver.notCSI, guard.Retains(v.pv):
		return ""
	case v.driver.original:
		return "external-provisioner serves driver " + name + ", and ignores delete delays."
	default:
		return "No Lease shows that csi-provisioner serves driver " + name + ". external-provisioner would ignore delete delays."
	}
}
