package lookup

import (
	"cmp"
	"context"
	"fmt"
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

// claimNameIndex is implemented by a Cache that finds the PersistentVolumes whose handle names their claim.
type claimNameIndex interface {
	PVsByClaimName(namespace, name string) []*corev1.PersistentVolume
}

// directoryIndex is implemented by a Cache that finds the PersistentVolumes of a directory in other ways, too.
type directoryIndex interface {
	PVsByDirectory(path string) []*corev1.PersistentVolume
	FindPVs(match func(*corev1.PersistentVolume) bool) []*corev1.PersistentVolume
}

var (
	_ claimNameIndex = (*cluster.Informers)(nil)
	_ directoryIndex = (*cluster.Informers)(nil)
)

// VolumeOf returns the volume of pv.
func (r *Reader) VolumeOf(pv *corev1.PersistentVolume) provisioning.Volume {
	return guard.VolumeOf(r.Settings, pv, r.HandleOf(pv), r.Cache.Class(storagehelpers.GetPersistentVolumeClass(pv)), time.Now())
}

// Sharing returns the volumes of the cached PersistentVolumes that may have the data of v, including v itself. They are
// sorted by name.
func (r *Reader) Sharing(v provisioning.Volume) []provisioning.Volume {
	return r.sharers(v, r.candidates(v))
}

// ReleasedSharing is Sharing for the PersistentVolumes that ask for the deletion of their volume. It is quick also if
// thousands of bound volumes have one directory.
func (r *Reader) ReleasedSharing(v provisioning.Volume) []provisioning.Volume {
	return r.sharers(v, slices.DeleteFunc(r.candidates(v), func(pv *corev1.PersistentVolume) bool {
		return !volume.ShouldDelete(pv)
	}))
}

// candidates returns the cached PersistentVolumes that have the handle, the path or the claim's name of v, some twice.
func (r *Reader) candidates(v provisioning.Volume) []*corev1.PersistentVolume {
	pvs := r.Cache.PVsByHandle(v.Handle)
	if index, ok := r.Cache.(claimNameIndex); ok && v.NamesClaim() {
		pvs = append(pvs, index.PVsByClaimName(v.Claim.Namespace, v.Claim.Name)...)
	}
	index, ok := r.Cache.(directoryIndex)
	if !ok {
		return pvs
	}
	if v.Directory.Path != "" {
		pvs = append(pvs, index.PVsByDirectory(v.Directory.Path)...)
	}
	if hidesClaimName(v) { // an index of all claim names would cost memory with every driver
		pvs = append(pvs, index.FindPVs(func(pv *corev1.PersistentVolume) bool { return guard.ClaimOf(pv) == v.Claim })...)
	}
	return pvs
}

// hidesClaimName reports whether v may have the directory of an earlier claim of its name, although no handle says so.
func hidesClaimName(v provisioning.Volume) bool {
	return v.Claim.Name != "" && (v.Handle == "" || directory.HiddenBehindHandle(v.Handle, directory.ClassOf(v.PV, v.Class)))
}

// sharers returns the volumes of those of the PersistentVolumes that may have the data of v. It changes pvs.
func (r *Reader) sharers(v provisioning.Volume, pvs []*corev1.PersistentVolume) (sharing []provisioning.Volume) {
	slices.SortFunc(pvs, func(a, b *corev1.PersistentVolume) int { return strings.Compare(a.Name, b.Name) })
	for _, pv := range slices.CompactFunc(pvs, func(a, b *corev1.PersistentVolume) bool { return a.Name == b.Name }) {
		if other, shares := r.sharer(v, pv); shares {
			sharing = append(sharing, other)
		}
	}
	return sharing
}

// sharer returns the volume of pv, and whether it may have the data of v.
func (r *Reader) sharer(v provisioning.Volume, pv *corev1.PersistentVolume) (provisioning.Volume, bool) {
	other := r.VolumeOf(pv)
	return other, other.Handle != "" && v.SharesData(other) && !r.OnOtherNode(pv)
}

// LiveSharing is Sharing without the PersistentVolume of v, and with the current objects of the API server.
func (r *Reader) LiveSharing(ctx context.Context, v provisioning.Volume) ([]provisioning.Volume, error) {
	names, err := r.listedSharing(ctx, v, "")
	if err != nil {
		return nil, err
	}
	for _, other := range r.Sharing(v) {
		names = append(names, other.Name)
	}
	if v.NamesClaim() || hidesClaimName(v) {
		// A watch may lag by longer than it takes to bind a claim and write to its volume.
		claim, err := getNamedClaim(ctx, r.deletionClient(), v.Claim.Namespace, v.Claim.Name)
		if err != nil {
			return nil, err
		}
		if claim != nil && claim.Spec.VolumeName != "" {
			names = append(names, claim.Spec.VolumeName)
		}
	}
	return r.readSharing(ctx, v, names)
}

// CurrentReleasedSharing is ReleasedSharing, but it also finds what was released before a takeover, if the cache has
// not caught up yet.
func (r *Reader) CurrentReleasedSharing(ctx context.Context, v provisioning.Volume) ([]provisioning.Volume, error) {
	names, err := r.listedSharing(ctx, v, releasedPrefix)
	if err != nil {
		return nil, err
	}
	live, err := r.readSharing(ctx, v, names)
	live = slices.DeleteFunc(live, func(other provisioning.Volume) bool { return !volume.ShouldDelete(other.PV) })
	return append(live, r.ReleasedSharing(v)...), err
}

// listedSharing returns the names of PersistentVolumes that may have the data of v, from a list that all callers share;
// none if the cache has caught up. prefix is empty or releasedPrefix.
func (r *Reader) listedSharing(ctx context.Context, v provisioning.Volume, prefix string) (names []string, err error) {
	caughtUp := r.Cache.CaughtUp(cluster.PVs)
	for _, key := range sharingKeys(v) {
		listed, err := r.listedPVs.names(ctx, prefix+key, caughtUp, r.listPVs)
		if err != nil {
			return nil, fmt.Errorf("list PersistentVolumes with volume %q: %w", cmp.Or(v.Handle, v.Name), err)
		}
		names = append(names, listed...)
	}
	return names, nil
}

// readSharing reads these PersistentVolumes, except that of v, and returns the volumes that may have the data of v.
func (r *Reader) readSharing(ctx context.Context, v provisioning.Volume, names []string) ([]provisioning.Volume, error) {
	var pvs []*corev1.PersistentVolume
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if v.PV != nil && name == v.Name {
			continue
		}
		pv, err := getPV(ctx, r.deletionClient(), name)
		if err != nil {
			return nil, err
		}
		if pv != nil {
			pvs = append(pvs, pv)
		}
	}
	return r.sharers(v, pvs), nil
}

// OtherPVs returns the current PersistentVolumes with the handle, except the one of that name; see LiveSharing.
func (r *Reader) OtherPVs(ctx context.Context, handle, except string) ([]*corev1.PersistentVolume, error) {
	sharing, err := r.LiveSharing(ctx, provisioning.Volume{Name: except, Handle: handle, PV: &corev1.PersistentVolume{}})
	var others []*corev1.PersistentVolume
	for _, other := range sharing {
		others = append(others, other.PV)
	}
	return others, err
}

// CheckVolumeUnused is provisioning.CheckUnused for a volume without a PersistentVolume, with the cache and then with
// the API server.
func (r *Reader) CheckVolumeUnused(ctx context.Context, v provisioning.Volume) error {
	if err := provisioning.CheckUnused(v, r.Sharing(v)); err != nil {
		return err
	}
	sharing, err := r.LiveSharing(ctx, v)
	if err != nil {
		return err
	}
	return provisioning.CheckUnused(v, sharing)
}
