package status

import (
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/version"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	csitranslation "k8s.io/csi-translation-lib"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// deletions returns the PersistentVolumes that wait, and how many of them kube-controller-manager polls during their
// delete delay. original means that external-provisioner serves the driver.
func (d *driver) deletions(original bool) (all []waiter, polled int) {
	if len(d.waitingPVs) == 0 {
		return nil, 0
	}
	opts, unseen := options.New(options.Environment{}), "--delete-delay, whose value cannot be read"
	if sidecars := d.SidecarsOf(d.name); len(sidecars) > 0 && sidecars[0].Options != nil {
		opts, unseen = sidecars[0].Options.Options, ""
	}
	switch {
	case original:
		unseen = ""
	case d.ClassesErr != nil:
		unseen = "the delete delay of its StorageClass: " + waits.Unreadable("list storageclasses", d.ClassesErr)
	}
	objects := d.objects(opts.Provisioning.Settings, opts.Node.Enabled)
	server, _ := version.ParseGeneric(d.serverVersion) // nil if it is unknown
	for _, pv := range d.waitingPVs {
		v := d.volumeOf(pv, objects.Settings)
		f := waits.VolumeFacts{
			Objects: objects, Volume: v, Now: d.now, Attempts: d.attempts(pv.UID, ""), Attachments: d.attachments[pv.Name],
			Records: d.recorded, RetryMax: opts.Work.RetryMax, UnseenDelay: unseen,
			// A class that cannot be read would be taken for one that is gone, which gives another delay.
			IgnoreDelays: original || d.ClassesErr != nil,
		}
		w, facts, verdict := waits.OfVolume(f)
		if verdict.InOwnDelay() && guard.IsPolled(server, facts.Claim != nil) {
			polled++
		}
		if d.deleting[pv.Name] = w; !d.shows(v.Claim.Namespace) {
			continue
		}
		words := []string{pv.Name, v.Handle, v.Claim.Namespace, v.Claim.Name}
		all = append(all, waiter{Wait: w, name: "pv/" + pv.Name, next: "explain pv/" + pv.Name, words: words})
	}
	return all, polled
}

// objects gives the guards the lists in place of the sidecar's caches. perNode means node deployment.
func (d *driver) objects(settings provisioning.Settings, perNode bool) guard.Objects {
	settings.Driver = d.name
	settings.InTree, _ = csitranslation.New().GetInTreeNameFromCSIName(d.name) // empty if there is none
	settings.Capabilities.PublishUnpublish = true                              // It is unknown, and no advice may rest on a guess.
	index := guard.Index{}
	for _, pv := range d.volumes {
		index.Add(d.volumeOf(pv, settings))
	}
	asking := map[string][]*corev1.PersistentVolumeClaim{}
	for _, claim := range d.claims {
		if guard.AsksByName(claim) {
			asking[claim.Spec.VolumeName] = append(asking[claim.Spec.VolumeName], claim)
		}
	}
	return guard.Objects{
		Circumstances: d.circumstancesOf,
		Settings:      settings, Holders: &guard.Holders{},
		Volume: func(name string) provisioning.Volume { return d.volumeOf(d.pvs[name], settings) },
		Sharing: func(v provisioning.Volume) (sharing []provisioning.Volume) {
			for _, pv := range index.Candidates(v) {
				// The driver of each node may hand out the same handles.
				onOtherNode := perNode && !equality.Semantic.DeepEqual(v.PV.Spec.NodeAffinity, pv.Spec.NodeAffinity)
				if other := d.volumeOf(pv, settings); !onOtherNode && v.SharesData(other) {
					sharing = append(sharing, other)
				}
			}
			return sharing
		},
		Asking: func(pv string) []*corev1.PersistentVolumeClaim { return asking[pv] },
		Claim: func(namespace, name string) *corev1.PersistentVolumeClaim {
			return d.claims[types.NamespacedName{Namespace: namespace, Name: name}]
		},
		AttachmentsOf: func(pv string) []*storagev1.VolumeAttachment { return d.attachments[pv] },
	}
}

func (d *driver) volumeOf(pv *corev1.PersistentVolume, settings provisioning.Settings) provisioning.Volume {
	return guard.VolumeOf(settings, pv, provisioning.CSIHandle(pv), d.Classes[storagehelpers.GetPersistentVolumeClass(pv)], d.now)
}
