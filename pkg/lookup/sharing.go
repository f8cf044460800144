package lookup

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// claimNameIndex is implemented by a Cache that finds the PersistentVolumes whose handle names their claim.
type claimNameIndex interface {
	PVsByClaimName(namespace, name string) []*corev1.PersistentVolume
}

var _ claimNameIndex = (*cluster.Informers)(nil)

// VolumeOf returns the volume of pv.
func (r *Reader) VolumeOf(pv *corev1.PersistentVolume) provisioning.Volume {
	v := provisioning.Volume{
		Name: pv.Name, Handle: r.HandleOf(pv), PV: pv, Class: r.Cache.Class(storagehelpers.GetPersistentVolumeClass(pv)),
	}
	now := time.Now()
	v.Delayed = r.Settings.DeletionDelay(pv, v.Class, now).Holds(now)
	if ref := pv.Spec.ClaimRef; ref != nil {
		v.Claim = types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}
	}
	return v
}

// Sharing returns the volumes of the cached PersistentVolumes that may have the data of v, including v itself.
func (r *Reader) Sharing(v provisioning.Volume) []provisioning.Volume {
	pvs := r.Cache.PVsByHandle(v.Handle)
	if index, ok := r.Cache.(claimNameIndex); ok && v.NamesClaim() {
		pvs = append(pvs, index.PVsByClaimName(v.Claim.Namespace, v.Claim.Name)...)
	}
	var sharing []provisioning.Volume
	for _, pv := range pvs {
		known := slices.ContainsFunc(sharing, func(other provisioning.Volume) bool { return other.Name == pv.Name })
		if other, shares := r.sharer(v, pv); shares && !known {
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
	names, err := r.sharingNames(ctx, v)
	if err != nil {
		return nil, err
	}
	var sharing []provisioning.Volume
	for _, name := range names {
		if v.PV != nil && name == v.Name {
			continue
		}
		pv, err := getPV(ctx, r.deletionClient(), name)
		if err != nil {
			return nil, err
		}
		if pv == nil {
			continue
		}
		if other, shares := r.sharer(v, pv); shares {
			sharing = append(sharing, other)
		}
	}
	return sharing, nil
}

// sharingNames returns the names of the PersistentVolumes that may have the data of v. It knows them from the cache
// and, until that has caught up, from a list that all callers share.
func (r *Reader) sharingNames(ctx context.Context, v provisioning.Volume) ([]string, error) {
	caughtUp := r.Cache.CaughtUp(cluster.PVs)
	names, err := r.listedPVs.names(ctx, v.Handle, caughtUp, r.listPVs)
	if err == nil && v.NamesClaim() {
		var ofClaim []string
		ofClaim, err = r.namesOfClaim(ctx, v.Claim, caughtUp)
		names = append(names, ofClaim...)
	}
	if err != nil {
		return nil, fmt.Errorf("list PersistentVolumes with volume %q: %w", v.Handle, err)
	}
	for _, other := range r.Sharing(v) {
		names = append(names, other.Name)
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// namesOfClaim returns the PersistentVolumes of claims with that name that the cache may lack.
func (r *Reader) namesOfClaim(ctx context.Context, claim types.NamespacedName, caughtUp bool) ([]string, error) {
	names, err := r.listedPVs.names(ctx, claimKey(claim), caughtUp, r.listPVs)
	if err != nil {
		return nil, err
	}
	// A watch may lag by longer than it takes to bind a claim and write to its volume.
	live, err := getNamedClaim(ctx, r.deletionClient(), claim.Namespace, claim.Name)
	if live != nil && live.Spec.VolumeName != "" {
		names = append(names, live.Spec.VolumeName)
	}
	return names, err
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
