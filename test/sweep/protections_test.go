package sweep

import (
	"cmp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"

	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
)

// expectations follow from what users did. Nothing in them comes from the sidecar's own decisions.
type expectations struct {
	// delay is what the class last said, and delayChanged the version at which a user changed it.
	delay        time.Duration
	delayChanged int
	// These have the version at which each PV got Retain, was bound, and was offered to another PVC.
	retainedSince, boundSince, offeredSince map[string]int
	// createdAt has the version at which each PV, PVC and capacity object was created.
	createdAt map[types.UID]int
	// earlierPV has the PV that each recreated PVC should get back.
	earlierPV map[types.UID]string
	// lastPV has the PV of each place that was written or removed last.
	lastPV map[string]*pv
	// handBound has the PVs whose claimRef a user has written.
	handBound map[string]bool
	// leftAt has the version at which each PVC stopped waiting for a volume.
	leftAt map[types.UID]int
	// removedAt has the version at which each PVC was removed.
	removedAt map[types.UID]int
	// rescued is the place that undelete has promised to keep.
	rescued string
	// deletions counts the PVCs and PVs that users have deleted.
	deletions int
	// deletedPV is set once a user has deleted the first PV.
	deletedPV bool
	// knownAtDeletion has what the sidecar could know when it deleted each PV.
	knownAtDeletion map[string]knowledge
	// retainedLate has the PVs that were already terminating when they got Retain.
	retainedLate map[string]bool
	// emptied has the PVs whose files were erased. A later volume in the same place isn't theirs.
	emptied map[string]bool
}

func newExpectations(s story) expectations {
	return expectations{
		delay:           s.delay,
		retainedSince:   map[string]int{},
		boundSince:      map[string]int{},
		offeredSince:    map[string]int{},
		createdAt:       map[types.UID]int{},
		earlierPV:       map[types.UID]string{},
		lastPV:          map[string]*pv{},
		handBound:       map[string]bool{},
		emptied:         map[string]bool{},
		knownAtDeletion: map[string]knowledge{},
		retainedLate:    map[string]bool{},
		leftAt:          map[types.UID]int{},
		removedAt:       map[types.UID]int{},
	}
}

func (w *world) notePV(v *pv, removed bool) {
	if isRetained(v) && w.retainedSince[v.Name] == 0 {
		w.retainedLate[v.Name] = v.DeletionTimestamp != nil
	}
	if stored := w.storage[placeOf(v)]; stored != nil && removed && isRetained(v) {
		stored.retainedBy = v
	}

	follow := func(since map[string]int, holds bool) {
		if holds {
			since[v.Name] = cmp.Or(since[v.Name], versionOf(v))
		} else {
			delete(since, v.Name)
		}
	}
	follow(w.retainedSince, isRetained(v))
	follow(w.boundSince, !removed && v.Status.Phase == corev1.VolumeBound)
	isOffered := v.Spec.ClaimRef == nil || v.Spec.ClaimRef.UID == ""
	follow(w.offeredSince, !removed && isOffered)
	w.lastPV[placeOf(v)] = v
	w.createdAt[v.UID] = cmp.Or(w.createdAt[v.UID], versionOf(v))
}

func (w *world) notePVC(c *pvc, removed bool) {
	if w.createdAt[c.UID] == 0 {
		w.createdAt[c.UID] = versionOf(c)
		w.noteRecreation(c)
	}
	if removed {
		w.removedAt[c.UID] = w.api.Version()
	}
	if removed || !isWaiting(c) {
		w.leftAt[c.UID] = cmp.Or(w.leftAt[c.UID], w.api.Version())
	}
}

// noteRecreation notes whether a new PVC is in time to get the first PV back.
func (w *world) noteRecreation(c *pvc) {
	v := pvs.get(w, w.mainPV)
	if !w.story.rebinds || c.Name != mainPVC || v == nil {
		return
	}
	awaitsRelease := v.Status.Phase == corev1.VolumeBound
	if awaitsRelease || delayLeft(v, w.story.delay) > 0 {
		w.earlierPV[c.UID] = v.Name
	}
}

func isWaiting(c *pvc) bool { return c.Spec.VolumeName == "" && c.DeletionTimestamp == nil }

// noteSave is called when the sidecar sends a new PV. It could have known that the PVC has left if
// that was before CreateVolume returned, or before a read or an event of the watch.
func (w *world) noteSave(p *process, r *fakeapi.Request) {
	object, err := r.Object()
	utilruntime.Must(err)
	v := object.(*pv)
	isNew := pvs.get(w, v.Name) == nil // A repeat after a lost response saves nothing.
	if stored := w.storage[placeOf(v)]; stored != nil && isNew && v.Spec.ClaimRef != nil && w.rejectsPVs == nil {
		left := w.leftAt[v.Spec.ClaimRef.UID]
		stored.savedForWaitingPVC = left == 0 || left > max(p.answered[v.Name], p.reads[string(pvcs)].version, p.watched(string(pvcs)))
	}
}

func (w *world) noteErasure(place string) {
	for _, v := range pvs.all(w) {
		if placeOf(v) == place {
			w.emptied[v.Name] = true
		}
	}
}

// noteRescue takes a successful undelete at its word.
func (w *world) noteRescue(output string) {
	v := pvs.get(w, w.mainPV)
	if v == nil || !strings.Contains(output, v.Name) {
		return
	}
	w.rescued = placeOf(v)
	if w.storage[w.rescued] == nil {
		w.violate(erasedRescued, v, "undelete has succeeded for a volume that is gone")
	}
}

// giveUpRescue notes that a user has deleted something, which ends the promise of undelete.
func (w *world) giveUpRescue() bool {
	w.deletions++
	w.rescued = ""
	return true
}

// protection is a reason to keep the files of a volume.
type protection struct {
	rule rule
	pv   *pv
	// unknowable is set if it arose too late for the process that sent DeleteVolume.
	unknowable bool
}

func (p protection) isKnowable() bool { return !p.unknowable }

func (w *world) protections(place string, known knowledge) (all []protection) {
	for _, v := range pvs.all(w) {
		if placeOf(v) == place {
			all = append(all, w.protectionsBy(v, known)...)
		}
	}

	// Retain still counts after its PV is gone, unless a user has left the volume to another PV.
	stored := w.storage[place]
	leftToTwin := w.deletedPV && w.hasPV(place)
	if stored.retainedBy != nil && !leftToTwin && !w.emptied[stored.retainedBy.Name] {
		all = append(all, w.protectionsBy(stored.retainedBy, known)...)
	}

	last := w.lastPV[place]
	if w.story.retains {
		all = append(all, protection{erasedRetained, last, false})
	}
	if w.isBeingCopied(place) {
		all = append(all, protection{erasedSource, last, false})
	}
	if w.rescued == place {
		all = append(all, protection{erasedRescued, last, false})
	}
	if slices.Contains(stored.files, olderFile) && !stored.wasBound {
		all = append(all, protection{erasedOlder, last, stored.savedForWaitingPVC && !w.erasing[place].isCleanup})
	}
	return all
}

func (w *world) protectionsBy(v *pv, known knowledge) (all []protection) {
	if isRetained(v) {
		all = append(all, protection{erasedRetained, v, w.retainedSince[v.Name] > known.pv})
	}

	// The sidecar needs no read to know about a binding that it has brought about itself.
	if claim := w.claimOf(v); claim != nil && claim.Spec.VolumeName == v.Name && claim.Status.Phase == corev1.ClaimBound {
		all = append(all, protection{erasedBound, v, w.handBound[v.Name] && w.boundSince[v.Name] > known.pv})
	}

	if delayLeft(v, w.delay) > 0 {
		onlyByChange := delayLeft(v, w.story.delay) <= 0
		all = append(all, protection{erasedDelayed, v, onlyByChange && w.delayChanged > known.class})
	}
	if since := w.offeredSince[v.Name]; since > 0 {
		all = append(all, protection{erasedOffered, v, since > known.pv})
	}
	return append(all, w.referencesTo(v, known)...)
}

// referencesTo returns the protections by attachments, and by PVCs that wait for the PV by its name.
func (w *world) referencesTo(v *pv, known knowledge) (all []protection) {
	if pvs.get(w, v.Name) == nil {
		return nil
	}
	for _, a := range attachments.all(w) {
		if *a.Spec.Source.PersistentVolumeName == v.Name {
			all = append(all, protection{erasedAttached, v, versionOf(a) > known.attachments})
		}
	}

	for _, c := range pvcs.all(w) {
		if c.Spec.VolumeName != v.Name || w.claimOf(v) == c {
			continue
		}
		version := known.otherPVCs
		if v.Spec.ClaimRef != nil && v.Spec.ClaimRef.Name == c.Name {
			version = min(known.ownPVC, known.pv) // Only the PV says which PVC to read.
		}
		if ref := v.Spec.ClaimRef; ref != nil && w.createdAt[ref.UID] <= known.otherPVCs {
			// A cache that has had the volume's PVC can wait for its removal, however much it lags.
			version = max(version, w.removedAt[ref.UID])
		}
		all = append(all, protection{erasedNamed, v, w.createdAt[c.UID] > version})
	}
	return all
}

// delayLeft returns how much longer a delay keeps the volume. Deleting the PV ends it.
func delayLeft(v *pv, d time.Duration) time.Duration {
	if v.Status.Phase != corev1.VolumeReleased || v.DeletionTimestamp != nil || !isReclaimed(v) {
		return 0
	}
	return time.Until(v.Status.LastPhaseTransitionTime.Add(d))
}

func (w *world) hasPV(place string) bool {
	return pvs.find(w, func(v *pv) bool { return placeOf(v) == place }) != nil
}
