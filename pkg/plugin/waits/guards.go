package waits

import (
	"iter"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	csitranslation "k8s.io/csi-translation-lib"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// This file lets a command run the guards that decide whether a volume may be deleted. In the
// sidecar, the guards look up objects in its caches. Here they get the command's lists instead.

// Lists are the objects that a command has listed.
type Lists struct {
	// Driver is the name of the CSI driver whose volumes the guards judge.
	Driver string
	// Volumes are the PersistentVolumes of Driver.
	Volumes []*corev1.PersistentVolume
	// All are the PersistentVolumes of the whole cluster.
	All     []*corev1.PersistentVolume
	Claims  map[types.NamespacedName]*corev1.PersistentVolumeClaim
	Classes locate.Classes
	// Attachments is keyed by the name of the PersistentVolume.
	Attachments map[string][]*storagev1.VolumeAttachment
}

// Objects returns the lookups that the guards need. perNode means that the driver uses node
// deployment, in which each node has its own sidecar.
func (l Lists) Objects(settings provisioning.Settings, perNode bool, now time.Time) deleteguard.Objects {
	settings.Driver = l.Driver
	// The name is empty if the driver replaces no in-tree plugin.
	settings.InTree, _ = csitranslation.New().GetInTreeNameFromCSIName(l.Driver)
	// It is unknown whether the driver attaches volumes, and no advice may rest on a guess that it
	// doesn't.
	settings.Capabilities.PublishUnpublish = true

	volumes := l.indexVolumes(settings, perNode, now)
	askingClaims := l.unboundClaimsByVolume()
	objects := deleteguard.Objects{
		Settings: settings,
		Holders:  &deleteguard.Holders{},
		Volume:   volumes.named,
		Sharing:  volumes.sharingDataWith,
		Inside:   volumes.inside,
		Asking: func(pvName string) []*corev1.PersistentVolumeClaim {
			return askingClaims[pvName]
		},
		Claim: func(namespace, name string) *corev1.PersistentVolumeClaim {
			return l.Claims[types.NamespacedName{Namespace: namespace, Name: name}]
		},
		AttachmentsOf: func(pvName string) []*storagev1.VolumeAttachment {
			return l.Attachments[pvName]
		},
	}
	if perNode {
		return OnItsNode(objects)
	}
	return objects
}

// OnItsNode limits the PVs inside a volume to those that the sidecar of the volume's node would see.
func OnItsNode(objects deleteguard.Objects) deleteguard.Objects {
	inWholeCluster := objects.Inside
	objects.Inside = func(v provisioning.BackingVolume) iter.Seq[provisioning.BackingVolume] {
		return func(yield func(provisioning.BackingVolume) bool) {
			for other := range inWholeCluster(v) {
				affinity := other.PV.Spec.NodeAffinity
				isLocal := affinity == nil || equality.Semantic.DeepEqual(affinity, v.PV.Spec.NodeAffinity)
				if isLocal && !directory.IsStaticNFS(other.PV) && !yield(other) {
					return
				}
			}
		}
	}
	return objects
}

// unboundClaimsByVolume returns the PVCs that name a PersistentVolume without being bound to it,
// keyed by the name of that PersistentVolume.
func (l Lists) unboundClaimsByVolume() map[string][]*corev1.PersistentVolumeClaim {
	byVolume := map[string][]*corev1.PersistentVolumeClaim{}
	for _, claim := range SortedClaims(l.Claims, deleteguard.AsksByName) {
		byVolume[claim.Spec.VolumeName] = append(byVolume[claim.Spec.VolumeName], claim)
	}
	return byVolume
}

// volumeIndex finds volumes by name, and by the data that they may share.
type volumeIndex struct {
	settings provisioning.Settings
	classes  locate.Classes
	// perNode means that the driver uses node deployment.
	perNode bool
	now     time.Time

	byName map[string]*corev1.PersistentVolume
	byData deleteguard.Index
}

// indexVolumes indexes the driver's volumes. Except in node deployment, it adds the cluster's static
// NFS volumes, which may share data with them.
func (l Lists) indexVolumes(settings provisioning.Settings, perNode bool, now time.Time) *volumeIndex {
	var staticNFS []*corev1.PersistentVolume
	if !perNode {
		staticNFS = lists.Filter(l.All, directory.IsStaticNFS)
	}

	index := &volumeIndex{
		settings: settings,
		classes:  l.Classes,
		perNode:  perNode,
		now:      now,
		byName:   make(map[string]*corev1.PersistentVolume, len(l.Volumes)),
		byData:   deleteguard.Index{},
	}
	// A message names the first PV inside a volume, which must not change from run to run.
	pvs := slices.Concat(staticNFS, l.Volumes)
	slices.SortFunc(pvs, func(a, b *corev1.PersistentVolume) int { return strings.Compare(a.Name, b.Name) })
	for _, pv := range pvs {
		index.byName[pv.Name] = pv
		index.byData.Add(index.volumeOf(pv))
	}
	return index
}

// named implements deleteguard.Objects.Volume.
func (x *volumeIndex) named(pvName string) provisioning.BackingVolume {
	return x.volumeOf(x.byName[pvName])
}

// sharingDataWith implements deleteguard.Objects.Sharing.
func (x *volumeIndex) sharingDataWith(v provisioning.BackingVolume) []provisioning.BackingVolume {
	var sharing []provisioning.BackingVolume
	for _, pv := range x.byData.Candidates(v) {
		// In node deployment, the drivers of different nodes may use the same handle for different
		// volumes.
		isOnOtherNode := x.perNode && !equality.Semantic.DeepEqual(v.PV.Spec.NodeAffinity, pv.Spec.NodeAffinity)
		if other := x.volumeOf(pv); !isOnOtherNode && v.SharesData(other) {
			sharing = append(sharing, other)
		}
	}
	return sharing
}

// inside implements deleteguard.Objects.Inside.
func (x *volumeIndex) inside(v provisioning.BackingVolume) iter.Seq[provisioning.BackingVolume] {
	return func(yield func(provisioning.BackingVolume) bool) {
		for pv := range x.byData.Inside(v) {
			if !yield(x.volumeOf(pv)) {
				return
			}
		}
	}
}

// volumeOf converts a PersistentVolume to the form that the guards judge.
func (x *volumeIndex) volumeOf(pv *corev1.PersistentVolume) provisioning.BackingVolume {
	class := x.classes[storagehelpers.GetPersistentVolumeClass(pv)]
	return deleteguard.VolumeOf(x.settings, pv, provisioning.CSIHandle(pv), class, x.now)
}
