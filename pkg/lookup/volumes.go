package lookup

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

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

// LivePV returns the current version of pv from the API server; nil if no object with its UID exists.
func (r *Reader) LivePV(ctx context.Context, pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
	live, err := r.PV(ctx, pv.Name)
	if err != nil || live == nil || live.UID != pv.UID {
		return nil, err
	}
	return live, nil
}

// PVsByHandle returns the cached PersistentVolumes with the volume handle. In node deployment it excludes volumes that this node cannot access:
// drivers with local volumes may use the same handle on several nodes.
func (r *Reader) PVsByHandle(handle string) []*corev1.PersistentVolume {
	return slices.DeleteFunc(r.Cache.PVsByHandle(handle), r.OnOtherNode)
}

// LivePVsByHandle is PVsByHandle with the objects of the API server.
func (r *Reader) LivePVsByHandle(ctx context.Context, handle string) ([]*corev1.PersistentVolume, error) {
	handleOf := provisioning.HandleOf(r.Settings.Driver, r.Translator)
	var same []*corev1.PersistentVolume
	for pv, err := range cluster.Items[corev1.PersistentVolume](ctx, r.Client.CoreV1().PersistentVolumes().List) {
		if err != nil {
			return nil, fmt.Errorf("list PersistentVolumes with volume %q: %w", handle, err)
		}
		if handleOf(pv) == handle && !r.OnOtherNode(pv) {
			same = append(same, pv.DeepCopy()) // so that the page can be freed
		}
	}
	return same, nil
}

// OnOtherNode reports whether the volume belongs to another node in node deployment: this node is known not to have access.
func (r *Reader) OnOtherNode(pv *corev1.PersistentVolume) bool {
	if r.Node == "" {
		return false
	}
	accessible, err := topology.Accessible(pv.Spec.NodeAffinity, r.NodeTopology)
	return err == nil && !accessible
}

// CheckUnused returns provisioning.ErrVolumeInUse if a PersistentVolume has the volume handle. Before it returns nil, it reads all
// PersistentVolumes from the API server.
func (r *Reader) CheckUnused(ctx context.Context, handle string) error {
	pvs := r.PVsByHandle(handle)
	if len(pvs) == 0 { // the cache may be out of date
		var err error
		if pvs, err = r.LivePVsByHandle(ctx, handle); err != nil {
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

// CheckDetachedLive is CheckDetached with the objects of the API server, unless the cache has caught up. Drivers without
// PUBLISH_UNPUBLISH_VOLUME have no VolumeAttachments.
func (r *Reader) CheckDetachedLive(ctx context.Context, pv *corev1.PersistentVolume) error {
	if !r.Settings.Capabilities.PublishUnpublish || r.Cache.CaughtUp(cluster.Attachments) {
		return r.CheckDetached(pv)
	}
	for attachment, err := range cluster.Items[storagev1.VolumeAttachment](ctx, r.Client.StorageV1().VolumeAttachments().List) {
		if err != nil {
			return fmt.Errorf("list VolumeAttachments of PersistentVolume %s: %w", pv.Name, err)
		}
		if name := attachment.Spec.Source.PersistentVolumeName; name != nil && *name == pv.Name {
			return &AttachedError{pv: pv.Name, node: attachment.Spec.NodeName}
		}
	}
	return nil
}
