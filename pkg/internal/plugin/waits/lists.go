package waits

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	csitranslation "k8s.io/csi-translation-lib"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Lists are the objects that a command has listed.
type Lists struct {
	// Volumes are those of Driver, and All those of the whole cluster.
	Driver  string
	Volumes []*corev1.PersistentVolume
	All     []*corev1.PersistentVolume
	Claims  map[types.NamespacedName]*corev1.PersistentVolumeClaim
	Classes locate.Classes
	// Attachments are by PersistentVolume.
	Attachments map[string][]*storagev1.VolumeAttachment
}

// Objects gives the guards the lists in place of the sidecar's caches. perNode means node deployment.
func (l Lists) Objects(settings provisioning.Settings, perNode bool, now time.Time) guard.Objects {
	settings.Driver = l.Driver
	settings.InTree, _ = csitranslation.New().GetInTreeNameFromCSIName(l.Driver) // empty if there is none
	settings.Capabilities.PublishUnpublish = true                                // It is unknown, and no advice may rest on a guess.
	volumeOf := func(pv *corev1.PersistentVolume) provisioning.Volume {
		return guard.VolumeOf(settings, pv, provisioning.CSIHandle(pv), l.Classes[storagehelpers.GetPersistentVolumeClass(pv)], now)
	}
	index, byName := guard.Index{}, make(map[string]*corev1.PersistentVolume, len(l.Volumes))
	mayShareData := func(pv *corev1.PersistentVolume) bool { return !perNode && directory.IsStaticNFS(pv) }
	for _, pv := range append(filter(l.All, mayShareData), l.Volumes...) {
		byName[pv.Name] = pv
		index.Add(volumeOf(pv))
	}
	asking := map[string][]*corev1.PersistentVolumeClaim{}
	for _, claim := range l.Claims {
		if guard.AsksByName(claim) {
			asking[claim.Spec.VolumeName] = append(asking[claim.Spec.VolumeName], claim)
		}
	}
	return guard.Objects{
		Settings: settings, Holders: &guard.Holders{},
		Volume: func(name string) provisioning.Volume { return volumeOf(byName[name]) },
		Sharing: func(v provisioning.Volume) (sharing []provisioning.Volume) {
			for _, pv := range index.Candidates(v) {
				// The driver of each node may hand out the same handles.
				onOtherNode := perNode && !equality.Semantic.DeepEqual(v.PV.Spec.NodeAffinity, pv.Spec.NodeAffinity)
				if other := volumeOf(pv); !onOtherNode && v.SharesData(other) {
					sharing = append(sharing, other)
				}
			}
			return sharing
		},
		Asking: func(pv string) []*corev1.PersistentVolumeClaim { return asking[pv] },
		Claim: func(namespace, name string) *corev1.PersistentVolumeClaim {
			return l.Claims[types.NamespacedName{Namespace: namespace, Name: name}]
		},
		AttachmentsOf: func(pv string) []*storagev1.VolumeAttachment { return l.Attachments[pv] },
	}
}
