package lookup

import (
	"context"
	"iter"
	"path"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// Two volumes can share data if they have the same handle or the same directory, such as an NFS path.
// Deleting one can then erase the other.

// Objects returns the view of the caches that the guards evaluate.
func (r *Reader) Objects() deleteguard.Objects {
	return deleteguard.Objects{
		Settings:      r.Settings,
		Sharing:       r.Sharing,
		Inside:        r.Inside,
		Claim:         r.Cache.Claim,
		Asking:        r.Cache.ClaimsAskingFor,
		AttachmentsOf: r.Cache.AttachmentsOf,
		Volume: func(pvName string) provisioning.BackingVolume {
			if pv := r.Cache.PV(pvName); pv != nil {
				return r.VolumeOf(pv)
			}
			return provisioning.BackingVolume{}
		},
	}
}

// VolumeOf describes the volume of pv, including its handle, its directory and its cached class.
func (r *Reader) VolumeOf(pv *corev1.PersistentVolume) provisioning.BackingVolume {
	return deleteguard.VolumeOf(r.Settings, pv, r.HandleOf(pv),
		r.Cache.Class(storagehelpers.GetPersistentVolumeClass(pv)), time.Now())
}

// Sharing returns the volumes whose data may be erased by a DeleteVolume call for vol, including
// vol itself. They come from the cached PersistentVolumes, and are sorted by name.
func (r *Reader) Sharing(vol provisioning.BackingVolume) []provisioning.BackingVolume {
	return r.volumesOf(r.cachedCandidates(vol), vol.SharesData)
}

// cachedCandidates returns the cached PersistentVolumes that have the handle of vol, or that use
// the directory which is deleted with vol. The result may contain duplicates.
func (r *Reader) cachedCandidates(vol provisioning.BackingVolume) []*corev1.PersistentVolume {
	pvs := r.Cache.PVsByHandle(vol.Handle)
	if vol.Directory.Known {
		pvs = append(pvs, r.Cache.PVsByPath(vol.Directory.Path)...)
	}
	return pvs
}

// Inside implements deleteguard.Objects.Inside for the cached PersistentVolumes.
func (r *Reader) Inside(vol provisioning.BackingVolume) iter.Seq[provisioning.BackingVolume] {
	return func(yield func(provisioning.BackingVolume) bool) {
		for pv := range r.Cache.PVsInside(vol.Directory.KeysOfVolume(vol.Name, vol.Handle)) {
			if r.MayShareData(pv) && !yield(r.VolumeOf(pv)) {
				return
			}
		}
	}
}

// Enclosing returns the cached volumes whose deletion may erase a parent of the directory of vol.
func (r *Reader) Enclosing(vol provisioning.BackingVolume) (found []provisioning.BackingVolume) {
	for parent := vol.Directory; parent.Path != "" && parent.Path != "."; {
		parent.Path = path.Dir(parent.Path)
		erasesParent := func(other provisioning.BackingVolume) bool {
			return other.Directory.MayErase(parent) && !other.Directory.IsLeftAlone()
		}
		found = append(found, r.volumesOf(r.Cache.PVsByPath(parent.Path), erasesParent)...)
	}
	return found
}

// ListedInside returns the PersistentVolumes inside vol that Inside may miss or have in an outdated
// version, because the cache hasn't caught up. They come from the same list as those of CurrentSharing.
func (r *Reader) ListedInside(ctx context.Context, vol provisioning.BackingVolume) ([]provisioning.BackingVolume, error) {
	listed, err := r.listedVolumes(ctx)
	if err != nil || listed == nil {
		return nil, err
	}
	isInside := func(other provisioning.BackingVolume) bool { return deleteguard.IsInside(r.Settings, other, vol) }
	return r.volumesOf(slices.Collect(listed.others.Inside(vol)), isInside), nil
}

// ReleasedSharing looks in the opposite direction from Sharing. It returns the volumes whose deletion
// may have begun (deletions.MayHaveBegun), and may erase the data of vol. It is fast even
// if thousands of bound volumes share one directory.
func (r *Reader) ReleasedSharing(vol provisioning.BackingVolume) []provisioning.BackingVolume {
	pvs := r.Cache.PVsByHandle(vol.Handle)
	if vol.Directory.Path != "" {
		pvs = append(pvs, r.Cache.ReleasedPVsByPath(vol.Directory.Path)...)
	}
	return r.filterReleasedSharing(vol, pvs)
}

func (r *Reader) filterReleasedSharing(vol provisioning.BackingVolume, pvs []*corev1.PersistentVolume) []provisioning.BackingVolume {
	released := slices.DeleteFunc(pvs, func(pv *corev1.PersistentVolume) bool { return !deletions.MayHaveBegun(pv) })
	return r.volumesOf(released, func(other provisioning.BackingVolume) bool { return other.SharesData(vol) })
}

// MayShareData reports whether pv could share data with a volume that this process deletes.
func (r *Reader) MayShareData(pv *corev1.PersistentVolume) bool {
	if directory.IsStaticNFS(pv) {
		// A hand-written NFS PV can mount a directory of the driver. Sidecars that run on each node
		// ignore these PVs, which would cost memory on every node.
		return r.Node == ""
	}
	return r.HandleOf(pv) != "" && !r.OnOtherNode(pv)
}

// volumesOf returns the volumes of pvs for which both MayShareData and matches are true, sorted by
// name and without duplicates. It modifies the slice pvs.
func (r *Reader) volumesOf(
	pvs []*corev1.PersistentVolume, matches func(provisioning.BackingVolume) bool,
) (found []provisioning.BackingVolume) {
	slices.SortFunc(pvs, func(a, b *corev1.PersistentVolume) int { return strings.Compare(a.Name, b.Name) })
	for _, pv := range slices.CompactFunc(pvs, func(a, b *corev1.PersistentVolume) bool { return a.Name == b.Name }) {
		if other := r.VolumeOf(pv); matches(other) && r.MayShareData(pv) {
			found = append(found, other)
		}
	}
	return found
}

// CurrentSharing is like Sharing, but is also correct after a start or a change of leader, when the
// cache may lack the last writes of the previous process. Until the cache has caught up, the
// volumes come from one list of all PersistentVolumes, which the callers share.
func (r *Reader) CurrentSharing(ctx context.Context, vol provisioning.BackingVolume) ([]provisioning.BackingVolume, error) {
	listed, err := r.listedVolumes(ctx)
	switch {
	case err != nil:
		return nil, err
	case listed == nil: // The cache has caught up.
		return r.Sharing(vol), nil
	}

	// Use a cached PV only if the list has confirmed it. listed.others has the remaining PVs.
	stillCurrent := slices.DeleteFunc(r.cachedCandidates(vol), func(pv *corev1.PersistentVolume) bool {
		return !listed.cached.Has(pv.Name)
	})
	return r.volumesOf(append(stillCurrent, listed.others.Candidates(vol)...), vol.SharesData), nil
}

// CurrentReleasedSharing is like ReleasedSharing, but uses the shared list until the cache has
// caught up, as CurrentSharing does.
func (r *Reader) CurrentReleasedSharing(ctx context.Context, vol provisioning.BackingVolume) ([]provisioning.BackingVolume, error) {
	listed, err := r.listedVolumes(ctx)
	switch {
	case err != nil:
		return nil, err
	case listed == nil: // The cache has caught up.
		return r.ReleasedSharing(vol), nil
	}

	// listed.cached has only Bound PVs without a stamp, so listed.others is enough.
	return r.filterReleasedSharing(vol, listed.others.Candidates(vol)), nil
}

// LiveSharing is like CurrentSharing, but then reads each PersistentVolume from the API server. It
// leaves out the PersistentVolume of vol itself.
func (r *Reader) LiveSharing(ctx context.Context, vol provisioning.BackingVolume) ([]provisioning.BackingVolume, error) {
	current, err := r.CurrentSharing(ctx, vol)
	if err != nil {
		return nil, err
	}

	var names []string
	for _, other := range append(current, r.Sharing(vol)...) {
		// If vol has no PV, a PV with the same name counts like any other.
		if vol.PV == nil || other.Name != vol.Name {
			names = append(names, other.Name)
		}
	}

	if vol.Directory.Known && vol.Claim.Name != "" {
		// Another process may have given the directory to a new claim of the same name, and the
		// watch may not show that yet.
		claim, err := getNamedClaim(ctx, r.deletionClient(), vol.Claim.Namespace, vol.Claim.Name)
		if err != nil {
			return nil, err
		}
		if claim != nil && claim.Spec.VolumeName != "" && claim.Spec.VolumeName != vol.Name {
			names = append(names, claim.Spec.VolumeName)
		}
	}
	return r.readSharing(ctx, vol, names)
}

// readSharing reads the named PersistentVolumes from the API server, and returns the volumes whose
// data DeleteVolume for vol may erase.
func (r *Reader) readSharing(
	ctx context.Context, vol provisioning.BackingVolume, names []string,
) ([]provisioning.BackingVolume, error) {
	var pvs []*corev1.PersistentVolume
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		pv, err := r.LivePVNamed(ctx, name)
		if err != nil {
			return nil, err
		}
		if pv != nil {
			pvs = append(pvs, pv)
		}
	}
	return r.volumesOf(pvs, vol.SharesData), nil
}

// OtherPVs returns the PersistentVolumes with the handle, other than the one named except. Like
// LiveSharing, it reads them from the API server.
func (r *Reader) OtherPVs(ctx context.Context, handle, except string) ([]*corev1.PersistentVolume, error) {
	// The placeholder in the field PV makes LiveSharing leave out the PersistentVolume named except.
	sharing, err := r.LiveSharing(ctx, provisioning.BackingVolume{Name: except, Handle: handle, PV: &corev1.PersistentVolume{}})
	var others []*corev1.PersistentVolume
	for _, other := range sharing {
		others = append(others, other.PV)
	}
	return others, err
}

// CheckVolumeUnused returns an error if another volume may need the data of vol, which has no
// PersistentVolume. It checks the cache first, and then the API server.
func (r *Reader) CheckVolumeUnused(ctx context.Context, vol provisioning.BackingVolume) error {
	if err := provisioning.CheckUnused(vol, r.Sharing(vol)); err != nil {
		return err
	}
	sharing, err := r.LiveSharing(ctx, vol)
	if err != nil {
		return err
	}
	// The cache may have gained a PV during the requests, so include it again.
	return provisioning.CheckUnused(vol, append(sharing, r.Sharing(vol)...))
}
