package status

// This file gathers the facts from which package waits explains why a PersistentVolume hasn't been
// deleted yet, and warns about the effects of delete delays.

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/version"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
)

// explainDeletions returns the driver's PersistentVolumes in the view that wait for deletion. It
// also fills d.deletionWaits.
//
// polled is the number of volumes, in any namespace, that kube-controller-manager polls while they
// wait for their delete delay.
func (d *driver) explainDeletions() (inView []waitingObject, polled int) {
	if len(d.waitingPVs) == 0 {
		return nil, 0
	}

	opts := d.optionsOrDefaults()
	objects := d.guardObjects(opts)
	serverVersion, _ := version.ParseGeneric(d.serverVersion) // It is nil if the version is unknown.

	for _, pv := range d.waitingPVs {
		facts := d.volumeFacts(pv, objects, opts)
		wait, guardFacts, verdict := waits.OfVolume(facts)
		d.deletionWaits[pv.Name] = wait

		isClaimNameInUse := guardFacts.Claim != nil
		staysReleased := verdict.InOwnDelay() || facts.IsHeldByShield()
		if staysReleased && deleteguard.IsPolled(serverVersion, isClaimNameInUse) {
			polled++
		}

		if claim := facts.Volume.Claim; d.showsNamespace(claim.Namespace) {
			inView = append(inView, waitingObject{
				Wait:     wait,
				name:     "pv/" + pv.Name,
				ownNames: []string{pv.Name, facts.Volume.Handle, claim.Namespace, claim.Name},
				next:     explainVolumeCommand(pv.Name),
			})
		}
	}
	return inView, polled
}

// optionsOrDefaults returns the sidecar's options, or the defaults if those can't be read.
func (d *driver) optionsOrDefaults() *options.Options {
	if actual := d.sidecarOptions(); actual != nil {
		return actual.Options
	}
	return options.New(options.Environment{})
}

// guardObjects returns the cluster state in the form that package deleteguard needs to decide whether one of
// the driver's volumes may be deleted. opts are the options of the sidecar.
func (d *driver) guardObjects(opts *options.Options) deleteguard.Objects {
	lists := waits.Lists{
		Driver:      d.name,
		Volumes:     d.volumes,
		All:         slices.Collect(maps.Values(d.pvs)),
		Claims:      d.claims,
		Classes:     d.Classes,
		Attachments: d.attachments,
	}
	objects := lists.Objects(d.settings(), opts.Node.Enabled, d.now)
	objects.Circumstances = d.rebindCircumstances
	return objects
}

// volumeFacts returns what is known about a PersistentVolume that waits for deletion.
func (d *driver) volumeFacts(
	pv *corev1.PersistentVolume, objects deleteguard.Objects, opts *options.Options,
) waits.VolumeFacts {
	facts := waits.VolumeFacts{
		Objects:      objects,
		Volume:       objects.Volume(pv.Name),
		Now:          d.now,
		Attempts:     d.attempts(pv.UID, anyNode),
		Attachments:  d.attachments[pv.Name],
		Records:      d.ownRecords,
		RetryMax:     opts.Work.RetryMax,
		UnseenDelay:  d.describeUnreadableDelay(pv),
		KeepsWorking: d.onDemand.KeepsWorking(pv),
		Serving:      d.serving(),
		ClassUnknown: d.ClassesErr != nil,
	}
	if d.showsNamespace(facts.Volume.Claim.Namespace) { // Any other namespace isn't read, and would seem to be gone.
		facts.Namespaces = d.onDemand.Namespaces
	}

	// Finding the sidecar that deletes the volume can take a list of the nodes. A volume that waits
	// for its delay needs no sidecar yet, so it isn't worth that request.
	if !facts.Volume.Delayed || facts.IgnoresDelays() {
		facts.Sidecar = d.onDemand.DeleterOf(pv, d.SidecarsOf(d.name), d.healthOn)
	}
	return facts
}

// describeUnreadableDelay names a delete delay that might apply to the volume but can't be read.
// It returns "" if there is none.
func (d *driver) describeUnreadableDelay(pv *corev1.PersistentVolume) string {
	if d.serving().IsOriginal() || delay.IsTemporary(pv) {
		return "" // No delay applies, whatever the settings are.
	}
	if d.ClassesErr != nil {
		return "the delete delay of its StorageClass: " + waits.Unreadable("list storageclasses", d.ClassesErr)
	}

	class := d.Classes[storagehelpers.GetPersistentVolumeClass(pv)]
	isFlagKnown := d.serving().DelayFlag != nil
	if delay.UnknownFlagMayApply(class, isFlagKnown) {
		return "--delete-delay, whose value is unknown"
	}
	return ""
}

// deletionWaitOf returns why the named PersistentVolume hasn't been deleted yet, or false if it
// doesn't wait for deletion. Call explainDeletions first.
func (d *driver) deletionWaitOf(pvName string) (waits.Wait, bool) {
	wait, found := d.deletionWaits[pvName]
	return wait, found
}

// deleteDelayWarnings warns if the sidecar ignores the delete delays of the StorageClasses, or if
// the driver has no space for one of the pending PVCs while delayed volumes take up space.
func (d *driver) deleteDelayWarnings(pending []waitingObject) []string {
	if d.serving().IsOriginal() {
		return locate.IgnoredDelays(d.name, slices.Collect(maps.Values(d.Classes)))
	}

	var warnings []string
	if len(d.waitingPVs) > 0 && d.serving().HasRival {
		warnings = append(warnings, "it is unknown whether delete delays are enforced, because another sidecar "+
			"may serve the driver. Only a volume that already has the shield is certain to stay for its delay")
	}
	if warning := d.heldSpaceWarning(pending); warning != "" {
		warnings = append(warnings, warning)
	}
	return warnings
}

// heldSpaceWarning says how much space the volumes take that wait for a delete delay. It returns ""
// if there is no such volume, or if none of the pending PVCs lacks space.
func (d *driver) heldSpaceWarning(pending []waitingObject) string {
	for _, object := range pending {
		needsNewVolume := object.claim.Spec.VolumeName == ""
		shortage := waits.Shortage(object.Wait, waits.LastFailure(d.events[object.claim.UID]))
		if needsNewVolume && shortage != "" {
			return waits.HeldSpace(shortage, d.settings(), d.pvs, d.Classes, d.now)
		}
	}
	return ""
}
