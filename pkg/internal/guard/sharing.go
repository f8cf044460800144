package guard

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// inSameDirectory reports whether it is certain that DeleteVolume for the judged volume would erase the directory of
// the other one. directoryUnshared judges these volumes, and volumeUnshared all others.
func (f *Facts) inSameDirectory(other Other) bool {
	return f.Volume.Directory.Known && f.Volume.Directory.Same(other.Directory)
}

// volumeUnshared judges the volumes that have the same handle, or of which it is only guessed that they have the same
// directory. If the guess is wrong, each has a volume of its own. So the deletion waits, and each gets its DeleteVolume.
func volumeUnshared(f *Facts) Verdict {
	var saved, beingCreated []provisioning.Volume
	var claimed error
	for _, other := range f.Others {
		switch {
		case f.inSameDirectory(other):
		case other.PV == nil:
			beingCreated = append(beingCreated, other.Volume)
		default:
			saved = append(saved, other.Volume)
			claimed = cmp.Or(claimed, f.Settings.CheckUnclaimed(other.PV, other.Claimant))
		}
	}
	err := provisioning.CheckUnused(f.Volume, saved)
	_, retained := errors.AsType[*provisioning.RetainedError](err)
	switch {
	case retained:
		holder := slices.IndexFunc(f.Others, func(other Other) bool { return other.retains() && !f.inSameDirectory(other) })
		return Verdict{Action: Keep, Cause: err, Holder: f.Others[holder].PV}
	case errors.Is(err, provisioning.ErrDelayed):
		return Verdict{Action: AwaitDelay, Cause: err}
	case err != nil:
		return Verdict{Action: AwaitCluster, Cause: err, Failing: true}
	case claimed != nil: // all others are released, but a claim still wants one of them
		return Verdict{Action: AwaitCluster, Cause: claimed}
	}
	if err := provisioning.CheckUnused(f.Volume, beingCreated); err != nil {
		return Verdict{Action: AwaitSidecar, Cause: err, Failing: true, MayBeDeleting: true}
	}
	return Verdict{}
}

// directoryUnshared lets only the last volume of a directory delete it: drivers fail at a second DeleteVolume, or
// remove the archive that the first has made.
func directoryUnshared(f *Facts) Verdict {
	var holder, awaited *Other
	for i := range f.Others {
		switch other := &f.Others[i]; {
		case !f.inSameDirectory(*other), other.PV != nil && HasGivenUp(other.PV):
		case !f.mayTakeOver(*other):
			if awaited == nil || other.Name < awaited.Name {
				awaited = other
			}
		case holder == nil || f.staysLonger(*other, *holder):
			holder = other
		}
	}
	path := f.Volume.Directory.Path
	switch {
	case holder != nil && holder.retains():
		cause := fmt.Errorf("directory %q is also that of PersistentVolume %s, whose reclaim policy is Retain", path, holder.Name)
		return Verdict{Action: Keep, Cause: cause, Holder: holder.PV}
	case holder != nil:
		cause := fmt.Errorf("directory %q is also that of PersistentVolume %s, and is deleted with the last one that has it", path, holder.Name)
		return Verdict{Action: HandOver, Cause: cause, Holder: holder.PV}
	case awaited != nil && awaited.PV == nil:
		cause := fmt.Errorf("the deletion waits while the volume of claim %s is being created in the same directory, %q", awaited.Claim, path)
		return Verdict{Action: AwaitSidecar, Cause: cause, MayBeDeleting: true}
	case awaited != nil:
		cause := fmt.Errorf("directory %q is deleted when PersistentVolume %s, which has it too, is gone", path, awaited.Name)
		return Verdict{Action: AwaitSidecar, Cause: cause}
	}
	return Verdict{}
}

// HasGivenUp reports whether a PersistentVolume is about to vanish, and will neither use nor delete its directory.
func HasGivenUp(pv *corev1.PersistentVolume) bool {
	deletes := pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
	released := pv.Status.Phase == corev1.VolumeReleased || pv.Status.Phase == corev1.VolumeFailed
	return deletes && released && volume.DeletedWithoutVolume(pv)
}

// mayTakeOver reports whether the judged volume may leave its directory to the other one.
func (f *Facts) mayTakeOver(other Other) bool {
	switch {
	case other.PV == nil: // its creation may fail, and then nobody would delete the directory
		return false
	case !f.isDue(other):
		return true
	}
	// Of volumes that are due together, the one with the greatest name stays. Each process makes the same choice.
	return !other.Leaving && other.Directory.Known && other.Name > f.Volume.Name
}

// isDue reports whether the other PersistentVolume asks for the deletion of its volume now.
func (f *Facts) isDue(other Other) bool {
	return f.Settings.OursPV(other.PV) && volume.ShouldDelete(other.PV) && !other.Delayed &&
		f.Settings.CheckUnclaimed(other.PV, other.Claimant) == nil
}

// staysLonger orders the PersistentVolumes that may take over a directory, so that the verdict names one that lasts.
func (f *Facts) staysLonger(a, b Other) bool {
	switch {
	case a.retains() != b.retains():
		return a.retains()
	case f.isDue(a) != f.isDue(b):
		return f.isDue(b)
	}
	return a.Name > b.Name
}
