package status

import (
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/version"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	csitranslation "k8s.io/csi-translation-lib"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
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
	objects := d.objects(opts.Provisioning.Settings)
	server, _ := version.ParseGeneric(d.serverVersion) // nil if it is unknown
	for _, pv := range d.waitingPVs {
		v := d.volumeOf(pv, objects.Settings)
		f := waits.VolumeFacts{
			Facts: objects.Facts(v, d.now), Attempts: d.attempts(pv.UID, ""), Attachments: d.attachments[pv.Name],
			Records: d.recorded, RetryMax: opts.Work.RetryMax, UnseenDelay: unseen,
			// A class that cannot be read would be taken for one that is gone, which gives another delay.
			IgnoreDelays: original || d.ClassesErr != nil,
		}
		w, verdict := waits.OfVolume(f)
		if verdict.Guard.Type == guard.DeleteDelayOver && guard.IsPolled(server, f.Claim != nil) {
			polled++
		}
		words := []string{pv.Name, v.Handle, v.Claim.Namespace, v.Claim.Name}
		all = append(all, waiter{Wait: w, name: "pv/" + pv.Name, next: "explain pv/" + pv.Name, words: words})
	}
	return all, polled
}

// objects gives the guards the lists in place of the sidecar's caches.
func (d *driver) objects(settings provisioning.Settings) guard.Objects {
	settings.Driver = d.name
	settings.InTree, _ = csitranslation.New().GetInTreeNameFromCSIName(d.name) // empty if there is none
	index := guard.Index{}
	for _, pv := range d.volumes {
		index.Add(d.volumeOf(pv, settings))
	}
	return guard.Objects{
		Settings: settings, Sharing: index.Sharing,
		Claim: func(namespace, name string) *corev1.PersistentVolumeClaim {
			return d.claims[types.NamespacedName{Namespace: namespace, Name: name}]
		},
		AttachmentsOf: func(pv string) []*storagev1.VolumeAttachment { return d.attachments[pv] },
	}
}

func (d *driver) volumeOf(pv *corev1.PersistentVolume, settings provisioning.Settings) provisioning.Volume {
	class := d.Classes[storagehelpers.GetPersistentVolumeClass(pv)]
	v := provisioning.Volume{
		Name: pv.Name, Handle: provisioning.CSIHandle(pv), Class: class, PV: pv, Directory: directory.OfPV(pv),
		Delayed: settings.DeletionDelay(pv, class, d.now).Holds(d.now),
	}
	if ref := pv.Spec.ClaimRef; ref != nil {
		v.Claim = types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}
	}
	return v
}
