package deleteguard

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// Twin is another volume whose data DeleteVolume for the judged one may erase. It has the same handle or
// directory, or is inside that volume. Its PersistentVolume (PV) is nil while it is being created.
type Twin struct {
	provisioning.BackingVolume
	// ownVerdict comes from the guards (the conditions for DeleteVolume) that concern only the twin
	// itself. It doesn't depend on which provisioner the twin belongs to.
	ownVerdict Verdict
	// leaving reports that the deleter is removing the twin's PV, and won't call DeleteVolume for it.
	leaving bool
	// vanishing reports that the twin's PV is about to go without DeleteVolume, and isn't attached.
	vanishing bool
	// isInside reports that the twin was found inside the judged volume; see inside.go.
	isInside bool
}

// NewTwin judges a volume that has a PersistentVolume as the twin of another.
func NewTwin(f PVFacts) *Twin {
	return &Twin{
		BackingVolume: f.Volume,
		ownVerdict:    firstVerdict(&f, appliesToTwins),
		leaving:       f.Leaving,
		vanishing:     HasGivenUp(f.Volume.PV) && f.Attachment == nil,
	}
}

// HasGivenUp reports whether a PV is about to vanish, and will neither use nor delete its directory.
func HasGivenUp(pv *corev1.PersistentVolume) bool {
	hasDeletePolicy := pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
	return hasDeletePolicy && volume.ShowsRelease(pv) && volume.DeletedWithoutVolume(pv)
}

// Retains reports whether the reclaim policy of pv is Retain.
func Retains(pv *corev1.PersistentVolume) bool {
	return pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
}

func (t *Twin) beingCreated() bool { return t.PV == nil }

func (t *Twin) retains() bool { return !t.beingCreated() && Retains(t.PV) }

// isDeletable reports whether the twin's own guards permit its deletion, so nobody needs its data.
func (t *Twin) isDeletable() bool { return !t.beingCreated() && t.ownVerdict.Action == Delete }

// overlap is how a twin shares the data of the judged volume. A separate guard handles each kind.
type overlap int

const (
	// doubtful means that the twin might have the same directory, so DeleteVolume might erase it.
	doubtful overlap = iota
	sameHandle
	sameDirectory
	inside
)

func (f *PVFacts) overlapWith(twin *Twin) overlap {
	switch {
	case twin.isInside:
		return inside
	case f.Volume.Directory.Erases(twin.Directory): // This precedes the handle, so that a directory is deleted only once.
		return sameDirectory
	case twin.Handle == f.Volume.Handle:
		return sameHandle
	}
	return doubtful
}

// longestStaying returns the matching twin of that kind that stays longest, or nil if none matches.
func (f *PVFacts) longestStaying(kind overlap, matches func(*Twin) bool) (found *Twin) {
	for _, twin := range f.Twins {
		if f.overlapWith(twin) != kind || !matches(twin) {
			continue
		}
		if found == nil || f.compareStay(twin, found) > 0 {
			found = twin
		}
	}
	return found
}

// compareStay orders twins by how long they will have the data, and is positive if a stays longer. The
// first criterion that differs decides, and true ranks above false. Each process finds the same order.
func (f *PVFacts) compareStay(a, b *Twin) int {
	return cmp.Or(
		cmp.Compare(f.overlapWith(a), f.overlapWith(b)),
		compareBool(a.retains(), b.retains()),
		compareBool(f.inheritsHandle(a), f.inheritsHandle(b)),
		compareBool(f.willDelete(a), f.willDelete(b)),
		compareBool(!a.isDeletable(), !b.isDeletable()),
		compareDeletionOrder(a.BackingVolume, b.BackingVolume),
	)
}

// compareDeletionOrder orders volumes that are deletable at the same time. The greatest goes last,
// and deletes the directory. That must be the volume whose onDelete setting keeps the most. A volume
// that keeps less would erase files that were to be archived or retained.
func compareDeletionOrder(a, b provisioning.BackingVolume) int {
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
func (f *PVFacts) isRetainedByTwin() bool {
	if len(f.Twins) == 0 {
		return false
	}
	// A doubtful twin counts only if all twins are doubtful. A certain twin could take the volume
	// over, and would then delete the data after all.
	isCertain := func(twin *Twin) bool { return f.overlapWith(twin) != doubtful }
	allDoubtful := !slices.ContainsFunc(f.Twins, isCertain)
	return slices.ContainsFunc(f.Twins, func(twin *Twin) bool { return twin.retains() && (allDoubtful || isCertain(twin)) })
}

// awaitTwin returns the verdict for a volume that waits until a twin is gone or deletable.
func (f *PVFacts) awaitTwin(twin *Twin) Verdict {
	verdict := f.twinVerdict(AwaitUser, twin, twinStays)
	switch {
	case twin.beingCreated():
		verdict.Action = AwaitSidecar
		verdict.MayBeDeleting = true
		verdict.Warns = true
	case twin.vanishing:
		verdict.Action = AwaitSidecar
	case twin.ownVerdict.Action == AwaitDelay:
		verdict = f.twinVerdict(AwaitDelay, twin, twinIsDelayed)
		verdict.Reason = twin.ownVerdict.Reason
		verdict.Until = twin.ownVerdict.Until
		verdict.Warns = twin.ownVerdict.Warns
	case twin.ownVerdict.Waits(): // The volume waits in the same way as its twin.
		verdict = f.twinVerdict(twin.ownVerdict.Action, twin, twinIsHeld)
	default:
		verdict.Warns = true
	}
	return verdict
}

// twinVerdict returns a verdict whose cause is the twin.
func (f *PVFacts) twinVerdict(action Action, twin *Twin, reason twinReason) Verdict {
	return Verdict{Action: action, Twin: twin, Cause: f.twinCause(twin, reason)}
}

// directoryUnshared lets only the last volume of a directory delete it. At a second DeleteVolume,
// drivers fail, or remove the archive that the first call has made.
func directoryUnshared(f *PVFacts) Verdict {
	findTwin := func(matches func(*Twin) bool) *Twin {
		return f.longestStaying(sameDirectory, func(twin *Twin) bool { return !twin.vanishing && matches(twin) })
	}

	if twin := findTwin((*Twin).retains); twin != nil {
		return f.twinVerdict(Keep, twin, twinRetains)
	}
	if twin := findTwin(f.mayTakeOver); twin != nil {
		return f.twinVerdict(HandOver, twin, twinTakesOver)
	}
	// A twin that is being created can't take over. If it failed, nobody would delete the directory.
	if twin := findTwin((*Twin).beingCreated); twin != nil {
		verdict := f.twinVerdict(AwaitSidecar, twin, twinIsBeingCreated)
		verdict.MayBeDeleting = true
		return verdict
	}

	// This twin would delete the directory, but mayTakeOver has rejected it: it goes first, or its
	// onDelete keeps less. The volume waits until that twin is gone.
	if twin := findTwin(f.willDelete); twin != nil {
		if twin.leaving || twin.isDeletable() {
			return f.twinVerdict(AwaitSidecar, twin, twinGoesFirst)
		}
		return f.twinVerdict(AwaitUser, twin, twinKeepsLess)
	}

	// This twin needs the data but won't delete it. The volume is kept, and reported as a leak.
	if twin := findTwin(func(twin *Twin) bool { return !twin.isDeletable() }); twin != nil {
		verdict := f.twinVerdict(Keep, twin, twinOnlyUses)
		verdict.Warns = true
		return verdict
	}
	return Verdict{}
}

// willDelete reports whether this sidecar deletes the directory if the twin is the last to have it.
func (f *PVFacts) willDelete(twin *Twin) bool {
	if twin.beingCreated() || !twin.Directory.Known || !f.Settings.OursPV(twin.PV) {
		return false
	}
	return twin.PV.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete &&
		!volume.DeletedWithoutVolume(twin.PV)
}

// mayTakeOver reports whether the judged volume may leave its directory to the twin.
func (f *PVFacts) mayTakeOver(twin *Twin) bool {
	keepsLess := twin.Directory.Keeps() < f.Volume.Directory.Keeps()
	if !f.willDelete(twin) || twin.leaving || keepsLess {
		return false
	}
	// If both volumes are deletable, only the one that goes last may take the directory over.
	return !twin.isDeletable() || compareDeletionOrder(twin.BackingVolume, f.Volume) > 0
}

// isWantedStaticNFS reports whether the twin is a hand-written NFS PV whose files somebody may want.
// Kubernetes can't delete such a PV, so a released one would block a deletion forever.
func (t *Twin) isWantedStaticNFS() bool {
	return t.Directory.Family == directory.StaticNFS && (t.retains() || !volume.ShowsRelease(t.PV))
}

// noDoubtfulTwin judges the twins whose data DeleteVolume may or may not erase. All of them block a
// volume that has had a delete delay. Without a delay, external-provisioner would delete the volume
// just as soon, so only a hand-written NFS PV does, which somebody has pointed at this very volume.
func noDoubtfulTwin(f *PVFacts) Verdict {
	twin := f.longestStaying(doubtful, func(twin *Twin) bool { return !twin.isDeletable() && !twin.vanishing })
	if twin != nil && !f.HadDelay() {
		twin = f.longestStaying(doubtful, (*Twin).isWantedStaticNFS)
	}
	return f.keepOrAwait(twin)
}

// keepOrAwait keeps the volume for a twin with Retain, and waits for any other, both with a Warning. It
// lets the volume pass if twin is nil.
func (f *PVFacts) keepOrAwait(twin *Twin) Verdict {
	if twin == nil {
		return Verdict{}
	}

	var verdict Verdict
	if twin.retains() {
		verdict = f.twinVerdict(Keep, twin, twinRetains)
	} else {
		verdict = f.awaitTwin(twin)
	}
	verdict.Warns = true
	return verdict
}

// IsLast reports whether none of the others would take over the directory of v, or retain it.
func IsLast(v provisioning.BackingVolume, others []provisioning.BackingVolume) bool {
	return !slices.ContainsFunc(others, func(other provisioning.BackingVolume) bool {
		return other.Name != v.Name && v.Directory.Erases(other.Directory) && looksAfterDirectory(other)
	})
}
