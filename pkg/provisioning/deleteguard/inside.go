package deleteguard

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// This file protects files that DeleteVolume would erase although they aren't only the volume's: those
// of a whole export, of a volume in a subdirectory, and of a hand-written PersistentVolume (PV) that
// leads into the volume. Such a PV is a twin with the overlap inside.

// KeptBecause returns why the files of v would stay if v were due now, or nil if no guard of this file
// would keep them. It is for predictions, so v may still be Bound or in its delete delay.
func (o Objects) KeptBecause(v provisioning.BackingVolume, now time.Time) error {
	if !o.Settings.OursPV(v.PV) || Retains(v.PV) {
		return nil
	}
	facts := PVFacts{Settings: o.Settings, Now: now, Volume: v}
	facts.Twins = o.twinsInside(&facts)
	if verdict := firstVerdict(&facts, func(g *guard) bool { return g.isForeseeable }); verdict.Action == Keep {
		return verdict.Cause
	}
	return nil
}

// IsInside reports whether other has a PV inside the volume v. It doesn't say whether that PV still counts.
func IsInside(s provisioning.Settings, other, v provisioning.BackingVolume) bool {
	if other.Name == v.Name || v.Directory.IsLeftAlone() {
		return false
	}
	return isInnerVolume(other, v) || leadsInto(s, other, v)
}

// isInnerVolume reports whether other was provisioned in a subdirectory of v. The annotation is enough
// here, because a shortened name doesn't show that a PV was provisioned once it has moved to another PVC.
func isInnerVolume(other, v provisioning.BackingVolume) bool {
	canNest := v.Directory.Family == directory.FileServer || v.Directory.Family == directory.Filer
	isProvisioned := directory.NamesProvisioner(other.PV) || !directory.IsHandWritten(other.PV)
	return canNest && isProvisioned && other.Directory.Family != directory.StaticNFS && v.Directory.Contains(other.Directory)
}

// leadsInto reports whether somebody has written the PV of other to reach the files of v.
func leadsInto(s provisioning.Settings, other, v provisioning.BackingVolume) bool {
	isHandWritten := directory.IsHandWritten(other.PV) || directory.IsRenamedCopy(other.PV, v.Name)
	// With --volume-name-uuid-length, a provisioned PV can look hand-written, although a tenant has named its path.
	mayBeProvisioned := directory.NamesProvisioner(other.PV) && s.LooksShortened(other.Name)
	hasUUID := !mayBeProvisioned && other.Directory.HasUUIDOf(v.Name, v.Handle)
	return isHandWritten && (hasUUID || v.Directory.Contains(other.Directory))
}

// twinsInside returns the PVs inside the volume. It stops at the first that keeps the volume, because a
// directory may contain all volumes of the cluster.
func (o Objects) twinsInside(f *PVFacts) (twins []*Twin) {
	for other := range o.Inside(f.Volume) {
		if !IsInside(f.Settings, other, f.Volume) {
			continue
		}
		twin := o.twin(other, f.Now)
		twin.isInside = true
		if f.isInnerVolume(twin) || (twin.retains() && f.needsFiles(twin)) {
			return []*Twin{twin}
		}
		twins = append(twins, twin)
	}
	return twins
}

func notWholeExport(f *PVFacts) Verdict {
	if !f.Volume.Directory.ErasesExport {
		return Verdict{}
	}
	return Verdict{Cause: fmt.Errorf("directory %q is a whole export", f.Volume.Directory), Warns: true}
}

// noVolumeInside never waits for the inner volumes to go. Files that arrive during such a wait have no
// PV yet, and would be erased although external-provisioner had long finished its deletion.
func noVolumeInside(f *PVFacts) Verdict {
	twin := f.longestStaying(inside, f.isInnerVolume)
	if twin == nil {
		return Verdict{}
	}
	cause := fmt.Errorf("directory %q contains the volume of PersistentVolume %s", f.Volume.Directory, twin.Name)
	return Verdict{Cause: cause, Twin: twin, Warns: true}
}

func (f *PVFacts) isInnerVolume(twin *Twin) bool { return isInnerVolume(twin.BackingVolume, f.Volume) }

func noPVLeadsInto(f *PVFacts) Verdict { return f.keepOrAwait(f.longestStaying(inside, f.needsFiles)) }

// needsFiles reports whether a hand-written PV that leads into the volume counts.
func (f *PVFacts) needsFiles(twin *Twin) bool {
	phase := twin.PV.Status.Phase
	switch {
	case isInReusedDirectory(f.Volume):
		// In a reused directory, a forgotten PV would keep the old files for each later PVC.
		return phase == corev1.VolumeBound
	case twin.Directory.Family == directory.StaticNFS:
		return twin.isWantedStaticNFS()
	case twin.retains():
		// Even a Released PV counts, because people remove it and apply it again to get their data back.
		return true
	}
	// The twin's own guards decide, and not its delay, which a rescue ends while the PV is still Released.
	return phase != corev1.VolumeFailed && !twin.isDeletable() && !twin.vanishing
}
