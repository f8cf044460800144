package guard

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Twin is another volume with the same handle or directory as the one being judged, so DeleteVolume
// for one may erase the data of the other. Its PersistentVolume (PV) is nil while it is being created.
type Twin struct {
	provisioning.Volume
	// held is the twin's verdict by the guards that concern only itself, whichever provisioner it has.
	held Verdict
	// leaving reports that the deleter is removing the twin's PV, and won't call DeleteVolume for it.
	leaving bool
	// vanishing reports that the twin's PV is about to go without DeleteVolume, and isn't attached.
	vanishing bool
}

// NewTwin judges a volume that has a PersistentVolume as the twin of another.
func NewTwin(f Facts) *Twin {
	return &Twin{
		Volume:    f.Volume,
		held:      judge(&f, appliesToTwins),
		leaving:   f.Leaving,
		vanishing: HasGivenUp(f.Volume.PV) && f.Attachment == nil,
	}
}

// HasGivenUp reports whether a PV is about to vanish, and will neither use nor delete its directory.
func HasGivenUp(pv *corev1.PersistentVolume) bool {
	deletes := pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
	released := pv.Status.Phase == corev1.VolumeReleased || pv.Status.Phase == corev1.VolumeFailed
	return deletes && released && volume.DeletedWithoutVolume(pv)
}

// Retains reports whether the reclaim policy of pv is Retain.
func Retains(pv *corev1.PersistentVolume) bool {
	return pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
}

func (t *Twin) beingCreated() bool { return t.PV == nil }

func (t *Twin) retains() bool { return !t.beingCreated() && Retains(t.PV) }

// isDue reports whether the twin is due: its own guards permit its deletion, so nobody needs its data.
func (t *Twin) isDue() bool { return !t.beingCreated() && t.held.Action == Delete }

// kinship is how a twin shares the data of the judged volume. Each has a guard of its own.
type kinship int

const (
	// doubtful means that the twin might have the same directory, so DeleteVolume might erase it.
	doubtful kinship = iota
	sameHandle
	sameDirectory
)

func (f *Facts) kinshipOf(t *Twin) kinship {
	switch {
	case f.Volume.Directory.Erases(t.Directory): // This comes first, so that a directory is deleted only once.
		return sameDirectory
	case t.Handle == f.Volume.Handle:
		return sameHandle
	}
	return doubtful
}

// longestStaying returns the matching twin of that kinship that stays longest, or nil if none matches.
func (f *Facts) longestStaying(k kinship, matches func(*Twin) bool) (found *Twin) {
	for _, t := range f.Twins {
		if f.kinshipOf(t) != k || !matches(t) {
			continue
		}
		if found == nil || f.compareStay(t, found) > 0 {
			found = t
		}
	}
	return found
}

// compareStay orders twins by how long they will have the data. Each process finds the same order.
func (f *Facts) compareStay(a, b *Twin) int {
	return cmp.Or(
		cmp.Compare(f.kinshipOf(a), f.kinshipOf(b)),
		compareBool(a.retains(), b.retains()),
		compareBool(f.inheritsHandle(a), f.inheritsHandle(b)),
		compareBool(f.willDelete(a), f.willDelete(b)),
		compareBool(!a.isDue(), !b.isDue()),
		compareDue(a.Volume, b.Volume),
	)
}

// compareDue orders volumes that are due together. The greatest stays, and deletes the directory. Its
// DeleteVolume must keep the most, or files that were to be archived or retained would be erased.
func compareDue(a, b provisioning.Volume) int {
	return cmp.Or(cmp.Compare(a.Directory.Keeps(), b.Directory.Keeps()), cmp.Compare(a.Name, b.Name))
}

func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// isRetainedByTwin reports whether a later guard will return Keep because a twin has Retain.
func (f *Facts) isRetainedByTwin() bool {
	if len(f.Twins) == 0 {
		return false
	}
	// A doubtful twin decides only if there is no other: a volume that is handed over is deleted after all.
	isCertain := func(t *Twin) bool { return f.kinshipOf(t) != doubtful }
	allDoubtful := !slices.ContainsFunc(f.Twins, isCertain)
	return slices.ContainsFunc(f.Twins, func(t *Twin) bool { return t.retains() && (allDoubtful || isCertain(t)) })
}

// awaitTwin returns the verdict for a volume that waits until a twin is gone or due. shares begins the
// message, and says what the two have in common.
func awaitTwin(t *Twin, shares string) Verdict {
	verdict := Verdict{Twin: t, Warns: true, Cause: fmt.Errorf("%s and is not deleted before that one is", shares)}
	switch {
	case t.beingCreated():
		verdict.Action = AwaitSidecar
		verdict.MayBeDeleting = true
	case t.vanishing:
		verdict.Action = AwaitSidecar
		verdict.Warns = false
	case t.held.Action == AwaitDelay:
		verdict = Verdict{Twin: t, Action: AwaitDelay, Reason: t.held.Reason, Until: t.held.Until, Warns: t.held.Warns}
		verdict.Cause = fmt.Errorf("%s, which waits for its delete delay", shares)
	case t.held.Waits(): // The volume waits in the same way as its twin.
		verdict = Verdict{Twin: t, Action: t.held.Action, Cause: fmt.Errorf("%s, which is held: %w", shares, t.held.Cause)}
	}
	return verdict
}

// directoryUnshared lets only the last volume of a directory delete it, because drivers fail at a
// second DeleteVolume, or remove the archive that the first has made.
func directoryUnshared(f *Facts) Verdict {
	find := func(matches func(*Twin) bool) *Twin {
		return f.longestStaying(sameDirectory, func(t *Twin) bool { return !t.vanishing && matches(t) })
	}
	verdict := func(action Action, t *Twin, because string) Verdict {
		return Verdict{Action: action, Twin: t, Cause: fmt.Errorf(
			"directory %q is also used by PersistentVolume %s, %s", f.Volume.Directory, t.Name, because)}
	}

	if t := find((*Twin).retains); t != nil {
		return verdict(Keep, t, "whose reclaim policy is Retain")
	}
	if t := find(f.mayTakeOver); t != nil {
		return verdict(HandOver, t, "and is deleted with the last one that has it")
	}
	// A twin that is being created can't take over. If that failed, nobody would delete the directory.
	if t := find((*Twin).beingCreated); t != nil {
		return Verdict{Action: AwaitSidecar, Twin: t, MayBeDeleting: true, Cause: fmt.Errorf(
			"the deletion waits while the volume of PVC %s is being created in the same directory, %q",
			t.Claim, f.Volume.Directory)}
	}

	// This twin would delete the directory, but can't take it over, because it goes first or keeps less.
	if t := find(f.willDelete); t != nil {
		if t.leaving || t.isDue() {
			return verdict(AwaitSidecar, t, "and is deleted when that one is gone")
		}
		return verdict(AwaitUser, t, "whose onDelete keeps less of it, so this volume waits until that one is gone")
	}
	if t := find(func(t *Twin) bool { return !t.isDue() }); t != nil {
		v := verdict(Keep, t, "which only uses it or belongs to another provisioner, so no volume will delete it")
		v.Warns = true
		return v
	}
	return Verdict{}
}

// willDelete reports whether this sidecar deletes the directory if the twin is the last to have it.
func (f *Facts) willDelete(t *Twin) bool {
	if t.beingCreated() || !t.Directory.Known || !f.Settings.OursPV(t.PV) {
		return false
	}
	return t.PV.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete &&
		!volume.DeletedWithoutVolume(t.PV)
}

// mayTakeOver reports whether the judged volume may leave its directory to the twin.
func (f *Facts) mayTakeOver(t *Twin) bool {
	keepsLess := t.Directory.Keeps() < f.Volume.Directory.Keeps()
	if !f.willDelete(t) || t.leaving || keepsLess {
		return false
	}
	return !t.isDue() || compareDue(t.Volume, f.Volume) > 0
}

// noDoubtfulTwin judges the twins whose data DeleteVolume may or may not erase. They hold only a volume
// that has had a delete delay, because external-provisioner would delete any other just as soon.
func noDoubtfulTwin(f *Facts) Verdict {
	t := f.longestStaying(doubtful, func(t *Twin) bool { return !t.isDue() && !t.vanishing })
	if t == nil || !f.HadDelay() {
		return Verdict{}
	}

	shares := fmt.Sprintf("volume %q in directory %q may have the data of PersistentVolume %s",
		f.Volume.Handle, f.Volume.Directory, t.Name)
	if t.retains() {
		return Verdict{Action: Keep, Twin: t, Warns: true, Cause: fmt.Errorf("%s, whose reclaim policy is Retain", shares)}
	}
	verdict := awaitTwin(t, shares)
	verdict.Warns = true
	return verdict
}

// IsLast reports whether none of the others would take over the directory of v, or retain it.
func IsLast(v provisioning.Volume, others []provisioning.Volume) bool {
	return !slices.ContainsFunc(others, func(other provisioning.Volume) bool {
		return other.Name != v.Name && v.Directory.Erases(other.Directory) && looksAfterDirectory(other)
	})
}
