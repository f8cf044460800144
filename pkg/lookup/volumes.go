package lookup

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
)

// HandleOf returns the volume handle of pv; see provisioning.HandleOf.
func (r *Reader) HandleOf(pv *corev1.PersistentVolume) string {
	return provisioning.HandleOf(r.Settings.Driver, r.Translator)(pv)
}

// ProvisionedPV returns the cached PersistentVolume that was provisioned for the claim; nil for none.
func (r *Reader) ProvisionedPV(claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolume {
	if pv := r.ExistingPV(claim); pv != nil && r.Settings.IsVolumeOf(pv, claim.UID, "", r.Translator) {
		return pv
	}
	return nil
}

// CachedPV returns the cached version of pv; nil if the cache has no object with its UID.
func (r *Reader) CachedPV(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
	if cached := r.Cache.PV(pv.Name); cached != nil && cached.UID == pv.UID {
		return cached
	}
	return nil
}

func (r *Reader) deletionClient() kubernetes.Interface { return cmp.Or(r.DeletionClient, r.Client) }

// LivePV returns the current version of pv from the API server; nil if no object with its UID exists.
func (r *Reader) LivePV(ctx context.Context, pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
	live, err := getPV(ctx, r.deletionClient(), pv.Name)
	if err != nil || live == nil || live.UID != pv.UID {
		return nil, err
	}
	return live, nil
}

// CheckUnclaimed is Settings.CheckUnclaimed with the claim of the API server. pv must have a claimRef.
func (r *Reader) CheckUnclaimed(ctx context.Context, pv *corev1.PersistentVolume) error {
	ref := pv.Spec.ClaimRef
	claim, err := getClaim(ctx, r.deletionClient(), ref.Namespace, ref.Name, ref.UID)
	if err != nil {
		return err
	}
	return r.Settings.CheckUnclaimed(pv, claim)
}

// PVsByHandle returns the cached PersistentVolumes with the volume handle. In node deployment it excludes volumes that this node cannot access:
// drivers with local volumes may use the same handle on several nodes.
func (r *Reader) PVsByHandle(handle string) []*corev1.PersistentVolume {
	return slices.DeleteFunc(r.Cache.PVsByHandle(handle), r.OnOtherNode)
}

// OtherPVs is PVsByHandle without the one named except, and with the current objects of the API server. It knows their
// names from the cache and, until that has caught up, from a list that all callers share.
func (r *Reader) OtherPVs(ctx context.Context, handle, except string) ([]*corev1.PersistentVolume, error) {
	names, err := r.listedPVs.names(ctx, handle, r.Cache.CaughtUp(cluster.PVs), r.listPVs)
	if err != nil {
		return nil, fmt.Errorf("list PersistentVolumes with volume %q: %w", handle, err)
	}
	for _, pv := range r.PVsByHandle(handle) {
		names = append(names, pv.Name)
	}
	slices.Sort(names)
	var others []*corev1.PersistentVolume
	for _, name := range slices.Compact(names) {
		if name == except {
			continue
		}
		pv, err := getPV(ctx, r.deletionClient(), name)
		if err != nil {
			return nil, err
		}
		if pv != nil && r.HandleOf(pv) == handle && !r.OnOtherNode(pv) {
			others = append(others, pv)
		}
	}
	return others, nil
}

// OnOtherNode reports whether the volume belongs to another node in node deployment: this node is known not to have access.
func (r *Reader) OnOtherNode(pv *corev1.PersistentVolume) bool {
	if r.Node == "" {
		return false
	}
	accessible, err := topology.Accessible(pv.Spec.NodeAffinity, r.NodeTopology)
	return err == nil && !accessible
}

// CheckUnused returns provisioning.ErrVolumeInUse if a PersistentVolume has the volume handle. Until the cache has
// caught up, it also asks the API server; see OtherPVs.
func (r *Reader) CheckUnused(ctx context.Context, handle string) error {
	pvs := r.PVsByHandle(handle)
	if len(pvs) == 0 { // the cache may be out of date
		var err error
		if pvs, err = r.OtherPVs(ctx, handle, ""); err != nil {
			return err
		}
	}
	if len(pvs) > 0 {
		return provisioning.InUseBy(pvs[0].Name, handle)
	}
	return nil
}

// AttachedError means that a volume cannot be deleted because it is attached to a node.
type AttachedError struct{ pv, node string }

func (e *AttachedError) Error() string {
	return fmt.Sprintf("persistentvolume %s is still attached to node %s", e.pv, e.node)
}

// CheckDetached returns an *AttachedError if the cache has a VolumeAttachment of the PersistentVolume.
func (r *Reader) CheckDetached(pv *corev1.PersistentVolume) error {
	if attachments := r.Cache.AttachmentsOf(pv.Name); len(attachments) > 0 {
		return &AttachedError{pv: pv.Name, node: attachments[0].Spec.NodeName}
	}
	return nil
}

// CheckDetachedLive is CheckDetached, and until the cache has caught up it also looks at a list that all callers share.
func (r *Reader) CheckDetachedLive(ctx context.Context, pv *corev1.PersistentVolume) error {
	caughtUp := r.Cache.CaughtUp(cluster.Attachments) // first: the cache may catch up after it was read
	if err := r.CheckDetached(pv); err != nil {
		return err
	}
	names, err := r.listedAttachments.names(ctx, pv.Name, caughtUp, r.listAttachments)
	if err != nil {
		return fmt.Errorf("list VolumeAttachments of PersistentVolume %s: %w", pv.Name, err)
	}
	for _, name := range names {
		live, err := r.deletionClient().StorageV1().VolumeAttachments().List(ctx, named(name))
		if err != nil {
			return fmt.Errorf("read VolumeAttachment %s: %w", name, err)
		}
		if len(live.Items) > 0 {
			return &AttachedError{pv: pv.Name, node: live.Items[0].Spec.NodeName}
		}
	}
	return nil
}
