package lookup

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Instance returns the settings that distinguish the PersistentVolumes of this process from those
// of other drivers and nodes.
func (r *Reader) Instance() provisioning.Instance {
	return provisioning.Instance{Settings: r.Settings, Translator: r.Translator, Node: r.Node, Topology: r.NodeTopology}
}

// HandleOf returns the volume handle of pv, or "" for another driver; see provisioning.HandleOf.
func (r *Reader) HandleOf(pv *corev1.PersistentVolume) string {
	return provisioning.HandleOf(r.Settings.Driver, r.Translator)(pv)
}

// ProvisionedPV returns the cached PersistentVolume that was provisioned for the claim, or nil.
func (r *Reader) ProvisionedPV(claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolume {
	// With an empty handle, IsVolumeOf accepts any volume of the driver.
	if pv := r.ExistingPV(claim); pv != nil && r.Settings.IsVolumeOf(pv, claim.UID, "", r.Translator) {
		return pv
	}
	return nil
}

// CachedPV returns the cached version of pv, or nil if the cache has no object with its UID.
func (r *Reader) CachedPV(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
	if cached := r.Cache.PV(pv.Name); cached != nil && cached.UID == pv.UID {
		return cached
	}
	return nil
}

func (r *Reader) deletionClient() kubernetes.Interface { return cmp.Or(r.DeletionClient, r.Client) }

// LivePV reads pv from the API server. It returns nil if no object with its UID exists.
func (r *Reader) LivePV(ctx context.Context, pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
	live, err := r.LivePVNamed(ctx, pv.Name)
	if err != nil || live == nil || live.UID != pv.UID {
		return nil, err
	}
	return live, nil
}

// LivePVNamed is like LivePV, but returns the PersistentVolume with that name, whatever its UID.
func (r *Reader) LivePVNamed(ctx context.Context, name string) (*corev1.PersistentVolume, error) {
	return getPV(ctx, r.deletionClient(), name)
}

// Claimant reads the claim that the claimRef of pv names from the API server, whatever its UID. It
// returns nil if there is none. pv must have a claimRef.
func (r *Reader) Claimant(ctx context.Context, pv *corev1.PersistentVolume) (*corev1.PersistentVolumeClaim, error) {
	return getNamedClaim(ctx, r.deletionClient(), pv.Spec.ClaimRef.Namespace, pv.Spec.ClaimRef.Name)
}

// ClaimantBeforeSave is like Claimant, but for a PersistentVolume that is about to be created.
func (r *Reader) ClaimantBeforeSave(
	ctx context.Context, pv *corev1.PersistentVolume,
) (*corev1.PersistentVolumeClaim, error) {
	return getNamedClaim(ctx, r.beforeSaveClient(), pv.Spec.ClaimRef.Namespace, pv.Spec.ClaimRef.Name)
}

// ClaimBeforeCopy is like Claim, but for a claim whose data source is about to be copied into storage
// that may exist already. It shares the rate limit of ClaimantBeforeSave.
func (r *Reader) ClaimBeforeCopy(
	ctx context.Context, claim *corev1.PersistentVolumeClaim,
) (*corev1.PersistentVolumeClaim, error) {
	return getClaim(ctx, r.beforeSaveClient(), claim.Namespace, claim.Name, claim.UID)
}

func (r *Reader) beforeSaveClient() kubernetes.Interface {
	return cmp.Or(r.BeforeSaveClient, r.deletionClient())
}

// PVsByHandle returns the cached PersistentVolumes with the volume handle. With --node-deployment
// it excludes those of other nodes, because a driver may use the same handle on several nodes.
func (r *Reader) PVsByHandle(handle string) []*corev1.PersistentVolume {
	return slices.DeleteFunc(r.Cache.PVsByHandle(handle), r.OnOtherNode)
}

// OnOtherNode reports whether pv belongs to another node with --node-deployment. An in-tree PV
// counts only if its CSI translation belongs to another node too.
func (r *Reader) OnOtherNode(pv *corev1.PersistentVolume) bool {
	return provisioning.OnOtherNodeOnceTranslated(&r.Settings, r.Translator, pv, r.Node, r.NodeTopology)
}

// Unreachable reports whether it is certain that no node can reach a volume with these topologies.
// It returns false with --node-deployment, where a sidecar does not know the other nodes.
func (r *Reader) Unreachable(accessible []*csi.Topology) bool {
	return r.Topologies != nil && r.Node == "" && r.Topologies.Unreachable(accessible)
}

// AttachedError means that a volume cannot be deleted because it is attached to a node.
type AttachedError struct {
	pv         string
	attachment *storagev1.VolumeAttachment
}

func (e *AttachedError) Error() string {
	return fmt.Sprintf("persistentvolume %s is still attached to node %s", e.pv, e.Node())
}

// Node returns the node that the volume is attached to.
func (e *AttachedError) Node() string {
	if e.attachment == nil {
		return ""
	}
	return e.attachment.Spec.NodeName
}

// Attachment returns the VolumeAttachment. It is read-only.
func (e *AttachedError) Attachment() *storagev1.VolumeAttachment { return e.attachment }

// CheckDetached returns an *AttachedError if the cache has a VolumeAttachment of the PersistentVolume.
func (r *Reader) CheckDetached(pv *corev1.PersistentVolume) error {
	if attachments := r.Cache.AttachmentsOf(pv.Name); len(attachments) > 0 {
		return &AttachedError{pv: pv.Name, attachment: attachments[0]}
	}
	return nil
}

// CheckDetachedLive is like CheckDetached. After a start or a change of leader, the cache may lack
// recent VolumeAttachments. Until the cache has caught up, CheckDetachedLive also checks the result
// of one list request, which all callers share.
func (r *Reader) CheckDetachedLive(ctx context.Context, pv *corev1.PersistentVolume) error {
	if err := r.CheckDetached(pv); err != nil {
		return err
	}

	listed, err := r.listedAttachments.get(ctx, r, cluster.Attachments, r.listAttachments)
	if err != nil {
		return fmt.Errorf("list VolumeAttachments of PersistentVolume %s: %w", pv.Name, err)
	}
	// The list may be old, so check that each attachment still exists.
	for _, name := range listed[pv.Name] {
		live, err := r.deletionClient().StorageV1().VolumeAttachments().List(ctx, listOptionsFor(name))
		if err != nil {
			return fmt.Errorf("read VolumeAttachment %s: %w", name, err)
		}
		if len(live.Items) > 0 {
			return &AttachedError{pv: pv.Name, attachment: &live.Items[0]}
		}
	}

	// Check the cache again, because the list leaves out attachments that were cached in the meantime.
	return r.CheckDetached(pv)
}
