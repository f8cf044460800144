package status

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/version"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
)

// deletions returns the PersistentVolumes that wait, and how many of them kube-controller-manager polls during their
// delete delay.
func (d *driver) deletions() (all []waiter, polled int) {
	if len(d.waitingPVs) == 0 {
		return nil, 0
	}
	opts := options.New(options.Environment{})
	sidecars := d.SidecarsOf(d.name)
	if len(sidecars) > 0 && sidecars[0].Options != nil {
		opts = sidecars[0].Options.Options
	}
	lists := waits.Lists{Driver: d.name, Volumes: d.volumes, Claims: d.claims, Classes: d.Classes, Attachments: d.attachments}
	lists.All = slices.Collect(maps.Values(d.pvs))
	objects := lists.Objects(d.settings(), opts.Node.Enabled, d.now)
	objects.Circumstances = d.circumstancesOf
	server, _ := version.ParseGeneric(d.serverVersion) // nil if it is unknown
	for _, pv := range d.waitingPVs {
		v := objects.Volume(pv.Name)
		f := waits.VolumeFacts{
			Objects: objects, Volume: v, Now: d.now, Attempts: d.attempts(pv.UID, ""), Attachments: d.attachments[pv.Name],
			Records: d.recorded, RetryMax: opts.Work.RetryMax, UnseenDelay: d.unseenDelay(pv),
			KeepsWorking: d.followed.KeepsWorking(pv),
			// A class that cannot be read would be taken for one that is gone, which gives another delay.
			IgnoreDelays: d.original || d.ClassesErr != nil,
		}
		if !v.Delayed || f.IgnoreDelays { // A delay needs no sidecar, so it is not worth a list of the nodes.
			f.Sidecar = d.followed.DeleterOf(pv, sidecars, d.health)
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

// unseenDelay names a delay that might apply to the volume but cannot be read, or returns "".
func (d *driver) unseenDelay(pv *corev1.PersistentVolume) string {
	class := d.Classes[storagehelpers.GetPersistentVolumeClass(pv)]
	switch {
	case d.original, delay.IsTemporary(pv):
	case d.ClassesErr != nil:
		return "the delete delay of its StorageClass: " + waits.Unreadable("list storageclasses", d.ClassesErr)
	case delay.UnknownFlagMayApply(class, d.delayFlag() != nil):
		return "--delete-delay, whose value is unknown"
	}
	return ""
}

// heldSpace is waits.HeldSpace if the driver has no space for a claim, else "".
func (d *driver) heldSpace(pending []waiter) string {
	for _, w := range pending {
		if shortage := waits.Shortage(w.Wait, waits.LastFailure(d.events[w.claim.UID])); shortage != "" && w.claim.Spec.VolumeName == "" {
			return waits.HeldSpace(shortage, d.settings(), d.pvs, d.Classes, d.now)
		}
	}
	return ""
}
