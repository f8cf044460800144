package lookup

import (
	"context"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// deletionIndexes is implemented by a Cache that has the indexes for the guards, which are the
// checks that decide whether a volume may be deleted. Volumes can share data by having the same
// handle or the same directory, such as an NFS path, so deleting one can erase another.
type deletionIndexes interface {
	PVsByPath(path string) []*corev1.PersistentVolume
	ReleasedPVsByPath(path string) []*corev1.PersistentVolume
	// ClaimsAskingFor returns the unbound claims that name the PersistentVolume in volumeName.
	ClaimsAskingFor(pvName string) []*corev1.PersistentVolumeClaim
}

var _ deletionIndexes = (*cluster.Informers)(nil)

// Objects returns the view of the caches that the guards evaluate.
func (r *Reader) Objects() guard.Objects {
	return guard.Objects{
		Settings:      r.Settings,
		Sharing:       r.Sharing,
		Claim:         r.Cache.Claim,
		Asking:        indexesOf(r.Cache).ClaimsAskingFor,
		AttachmentsOf: r.Cache.AttachmentsOf,
		Volume: func(pvName string) provisioning.Volume {
			if pv := r.Cache.PV(pvName); pv != nil {
				return r.VolumeOf(pv)
			}
			return provisioning.Volume{}
		},
	}
}

// VolumeOf describes the volume of pv, including its handle, its directory and its cached class.
func (r *Reader) VolumeOf(pv *corev1.PersistentVolume) provisioning.Volume {
	return guard.VolumeOf(r.Settings, pv, r.HandleOf(pv),
		r.Cache.Class(storagehelpers.GetPersistentVolumeClass(pv)), time.Now())
}

// Sharing returns the volumes of the cached PersistentVolumes whose data DeleteVolume for v may
// erase, including v itself. They are sorted by name.
func (r *Reader) Sharing(v provisioning.Volume) []provisioning.Volume {
	return r.volumesOf(r.cachedCandidates(v), v.SharesData)
}

// cachedCandidates returns the cached PersistentVolumes that have the handle of v or the path that
// its deletion erases. The result may contain duplicates.
func (r *Reader) cachedCandidates(v provisioning.Volume) []*corev1.PersistentVolume {
	pvs := r.Cache.PVsByHandle(v.Handle)
	if v.Directory.Known {
		pvs = append(pvs, indexesOf(r.Cache).PVsByPath(v.Directory.Path)...)
	}
	return pvs
}

// ReleasedSharing returns the volumes for which volume.ShouldDelete is true, and whose deletion may
// erase the data of v. It is fast even if thousands of bound volumes share one directory.
func (r *Reader) ReleasedSharing(v provisioning.Volume) []provisioning.Volume {
	pvs := r.Cache.PVsByHandle(v.Handle)
	if v.Directory.Path != "" {
		pvs = append(pvs, indexesOf(r.Cache).ReleasedPVsByPath(v.Directory.Path)...)
	}
	return r.releasedSharing(v, pvs)
}

func (r *Reader) releasedSharing(v provisioning.Volume, pvs []*corev1.PersistentVolume) []provisioning.Volume {
	released := slices.DeleteFunc(pvs, func(pv *corev1.PersistentVolume) bool { return !volume.ShouldDelete(pv) })
	return r.volumesOf(released, func(other provisioning.Volume) bool { return other.SharesData(v) })
}

// MayShareData reports whether pv could share data with a volume that this process deletes.
func (r *Reader) MayShareData(pv *corev1.PersistentVolume) bool {
	if directory.IsStaticNFS(pv) {
		// Sidecars that run on each node ignore these PVs, which would cost memory on every node.
		return r.Node == ""
	}
	return r.HandleOf(pv) != "" && !r.OnOtherNode(pv)
}

// volumesOf returns the volumes of pvs for which both MayShareData and matches are true, sorted by
// name and without duplicates. It modifies the slice pvs.
func (r *Reader) volumesOf(
	pvs []*corev1.PersistentVolume, matches func(provisioning.Volume) bool,
) (found []provisioning.Volume) {
	slices.SortFunc(pvs, func(a, b *corev1.PersistentVolume) int { return strings.Compare(a.Name, b.Name) })
	for _, pv := range slices.CompactFunc(pvs, func(a, b *corev1.PersistentVolume) bool { return a.Name == b.Name }) {
		if other := r.VolumeOf(pv); matches(other) && r.MayShareData(pv) {
			found = append(found, other)
		}
	}
	return found
}

// CurrentSharing is like Sharing, but also reflects the last writes of the previous process. Until
// the cache has caught up with those, the volumes come from one list that all callers share.
func (r *Reader) CurrentSharing(ctx context.Context, v provisioning.Volume) ([]provisioning.Volume, error) {
	listed, err := r.listedVolumes(ctx)
	switch {
	case err != nil:
		return nil, err
	case listed == nil:
		return r.Sharing(v), nil
	}

	confirmed := slices.DeleteFunc(r.cachedCandidates(v), func(pv *corev1.PersistentVolume) bool {
		return !listed.cached.Has(pv.Name)
	})
	return r.volumesOf(append(confirmed, listed.others.Candidates(v)...), v.SharesData), nil
}

// CurrentReleasedSharing is like ReleasedSharing, but uses the shared list until the cache has
// caught up, as CurrentSharing does.
func (r *Reader) CurrentReleasedSharing(ctx context.Context, v provisioning.Volume) ([]provisioning.Volume, error) {
	listed, err := r.listedVolumes(ctx)
	switch {
	case err != nil:
		return nil, err
	case listed == nil:
		return r.ReleasedSharing(v), nil
	}
	return r.releasedSharing(v, listed.others.Candidates(v)), nil
}

// LiveSharing is like CurrentSharing, but then reads each PersistentVolume from the API server. It
// leaves out the PersistentVolume of v itself.
func (r *Reader) LiveSharing(ctx context.Context, v provisioning.Volume) ([]provisioning.Volume, error) {
	current, err := r.CurrentSharing(ctx, v)
	if err != nil {
		return nil, err
	}

	var names []string
	for _, other := range append(current, r.Sharing(v)...) {
		if v.PV == nil || other.Name != v.Name {
			names = append(names, other.Name)
		}
	}

	if v.Directory.Known && v.Claim.Name != "" {
		// Another process may have given the directory to a new claim of the same name, and the
		// watch may not show that yet.
		claim, err := getNamedClaim(ctx, r.deletionClient(), v.Claim.Namespace, v.Claim.Name)
		if err != nil {
			return nil, err
		}
		if claim != nil && claim.Spec.VolumeName != "" && claim.Spec.VolumeName != v.Name {
			names = append(names, claim.Spec.VolumeName)
		}
	}
	return r.readSharing(ctx, v, names)
}

// readSharing reads the named PersistentVolumes from the API server, and returns the volumes whose
// data DeleteVolume for v may erase.
func (r *Reader) readSharing(
	ctx context.Context, v provisioning.Volume, names []string,
) ([]provisioning.Volume, error) {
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
	return r.volumesOf(pvs, v.SharesData), nil
}

// OtherPVs returns the PersistentVolumes with the handle, other than the one named except. Like
// LiveSharing, it reads them from the API server.
func (r *Reader) OtherPVs(ctx context.Context, handle, except string) ([]*corev1.PersistentVolume, error) {
	sharing, err := r.LiveSharing(ctx, provisioning.Volume{Name: except, Handle: handle, PV: &corev1.PersistentVolume{}})
	var others []*corev1.PersistentVolume
	for _, other := range sharing {
		others = append(others, other.PV)
	}
	return others, err
}

// CheckVolumeUnused returns an error if another volume may need the data of v, which has no
// PersistentVolume. It checks the cache first, and then the API server.
func (r *Reader) CheckVolumeUnused(ctx context.Context, v provisioning.Volume) error {
	if err := provisioning.CheckUnused(v, r.Sharing(v)); err != nil {
		return err
	}
	sharing, err := r.LiveSharing(ctx, v)
	if err != nil {
		return err
	}
	return provisioning.CheckUnused(v, append(sharing, r.Sharing(v)...)) // The cache may be newer by now.
}
