package deleted

import (
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/undo"
	pkgvolume "github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// This file predicts what happens to a volume if nobody intervenes: when it is erased, and whether
// the next claim of its name gets it back.

// These are the values of the JSON fields deletion and rebinds, and so they are API. Both fields
// can be unknown.
const (
	deletionTerminating = "terminating"
	deletionBegun       = "begun"
	deletionDue         = "due"
	deletionScheduled   = "scheduled"
	deletionHeld        = "held"
	deletionRetained    = "retained"
	deletionReserved    = "reserved"

	yes     = "yes"
	no      = "no"
	unknown = "unknown"
)

// deletionForecast says whether, why and when a volume is deleted.
type deletionForecast struct {
	// kind is one of the deletion constants, or unknown.
	kind  string
	cause string
	// at is zero unless kind is deletionScheduled.
	at time.Time
	// keepsFiles reports that the deletion is due, and removes nothing but the PersistentVolume.
	keepsFiles bool
	// spared says that the sidecar will keep the files when it removes the PV, and why. It is usually empty.
	spared string
	// podExit is zero unless kind is deletionTerminating.
	podExit retention.PodExit
}

// unscheduledDeletion returns a forecast without a deadline.
func unscheduledDeletion(kind, cause string) deletionForecast {
	return deletionForecast{kind: kind, cause: cause}
}

// deletion predicts the deletion of the volume, and names an earlier call that may have erased it.
func (v *volume) deletion(now time.Time) deletionForecast {
	kept := v.keptBecause(now)
	forecast := v.nextDeletion(now, kept)
	if kept != nil {
		forecast.spared = v.driver.serving.SparedClause(v.pv, kept)
	}
	if forecast.kind != deletionBegun && v.deletionSent() {
		forecast.cause += "; its data may be gone, because " + waits.DescribeSent(v.pv)
	}
	return forecast
}

// nextDeletion predicts what happens to the volume from now on. The first case that applies wins. kept
// is the result of keptBecause.
func (v *volume) nextDeletion(now time.Time, kept error) deletionForecast {
	looksKept := v.state == reserved || deleteguard.Retains(v.pv)
	switch {
	case v.state == terminating:
		exit := v.afterPodExit(kept)
		return deletionForecast{kind: deletionTerminating, cause: "when the pods of the PVC stop, " + exit.Text, podExit: exit}
	case v.isHeldByShield():
		return unscheduledDeletion(deletionHeld, v.describeShield(now))
	case v.isTerminatingButIntact() && v.deletedClaim == nil && v.mayBeErasedByRival() && !shield.Has(v.pv):
		return unscheduledDeletion(unknown, "the PersistentVolume is being deleted, and "+rivalDoubt)
	case v.isTerminatingButIntact() && v.deletedClaim == nil:
		return unscheduledDeletion(deletionHeld,
			"the PersistentVolume is being deleted, but the volume is still attached to a node")
	case v.mayBeTerminatingButIntact():
		return unscheduledDeletion(unknown, "the PersistentVolume is being deleted, and "+errAttachmentsUnknown.Error())
	case v.pv.DeletionTimestamp != nil:
		return unscheduledDeletion(deletionBegun, "the PersistentVolume is being deleted")
	case v.deletionBegun():
		return unscheduledDeletion(deletionBegun, "the driver may have been asked to delete the volume")
	case v.isVirtual() && looksKept:
		return unscheduledDeletion(unknown, "it only stands for a volume of the host cluster")
	case v.state != released:
		return unscheduledDeletion(deletionReserved, "it is kept for the next PVC of its name")
	case deleteguard.Retains(v.pv):
		return unscheduledDeletion(deletionRetained, "its reclaim policy is Retain")
	case v.driver.noDelayReason() != "":
		return unscheduledDeletion(deletionDue, v.driver.noDelayReason())
	}

	forecast := v.deletionBySidecar(now)
	if kept != nil && !forecast.keepsFiles {
		forecast.cause += "; " + v.driver.serving.SparedClause(v.pv, kept)
	}
	return forecast
}

// isHeldByShield reports whether only its shield keeps external-provisioner from deleting the released
// volume, or from letting its Terminating PV go.
func (v *volume) isHeldByShield() bool {
	isDue := v.state == released && !deleteguard.Retains(v.pv)
	wouldGo := v.pv.DeletionTimestamp != nil && v.lacksClaim() && v.deletedClaim == nil
	return (isDue || wouldGo) && v.driver.serving.Overlooks(v.pv) && !v.deletionBegun()
}

// describeShield returns the cause for a volume for which isHeldByShield is true.
func (v *volume) describeShield(now time.Time) string {
	deleteDelay := v.driver.objects.Settings.DeletionDelay(v.asReleased(now), v.class, now)
	return waits.DescribeShield(v.pv, deleteDelay, now) + "; the command explain pv/" + v.pv.Name + " shows how to remove it"
}

// forecastNote is the sidecarNote for a forecast, which no other sidecar can overturn if the PV has the shield.
func (v *volume) forecastNote() string {
	switch {
	case v.needsCopy(), !shield.Has(v.pv):
		return v.sidecarNote()
	case v.isHeldByShield():
		return "external-provisioner serves driver " + v.driver.name + ", and never deletes a volume that got its shield " +
			"during a delete delay. csi-provisioner may, once that delay has ended. " +
			"The command explain pv/VOLUME shows how to remove such a volume, whose name is in -o wide."
	case v.state == released:
		return ""
	}
	return v.sidecarNote()
}

// keptBecause returns why the sidecar will keep the files when it removes the PV, or nil if it won't.
func (v *volume) keptBecause(now time.Time) error {
	if v.driver.notCSI || v.driver.serving.IsOriginal() || v.state == reserved || v.deletionBegun() {
		return nil
	}
	return v.driver.objects.KeptBecause(v.driver.objects.Volume(v.pv.Name), now)
}

// deletionBySidecar asks the sidecar's own deletion guards about a released volume without Retain.
func (v *volume) deletionBySidecar(now time.Time) deletionForecast {
	objects := v.driver.objects
	guarded := objects.Volume(v.pv.Name)
	if !pkgvolume.ShowsRelease(v.pv) {
		// The phase lags behind, so the guards get the PV as it is about to be.
		guarded = deleteguard.VolumeOf(objects.Settings, v.asReleased(now), guarded.Handle, v.class, now)
	}
	known := waits.VolumeFacts{Objects: objects, Volume: guarded, Now: now, Records: v.driver.records}
	facts, verdict := known.Judge()

	switch {
	case verdict.Action == deleteguard.Ignore:
		return unscheduledDeletion(unknown, verdict.Cause.Error())
	case verdict.InOwnDelay() && v.driver.serving.HasRival && !shield.Has(v.pv):
		return unscheduledDeletion(unknown,
			"another sidecar may serve the driver, and ignore the delete delay; otherwise "+verdict.Cause.Error())
	case verdict.InOwnDelay() && facts.Delay.FromSeen:
		return unscheduledDeletion(unknown,
			"the PersistentVolume does not record when it was released; its event has the time of the deletion")
	case verdict.Action == deleteguard.AwaitDelay && !verdict.Until.IsZero():
		return deletionForecast{kind: deletionScheduled, cause: verdict.Cause.Error(), at: verdict.Until.UTC()}
	case verdict.Action == deleteguard.AwaitSidecar:
		// The volume waits for other work of the sidecar, which takes only seconds.
		return unscheduledDeletion(deletionDue, verdict.Cause.Error())
	case verdict.Waits():
		return unscheduledDeletion(deletionHeld, verdict.Cause.Error())
	case v.mayHaveUnseenDelay():
		return unscheduledDeletion(unknown, "it may be waiting for --delete-delay, whose value is unknown")
	case verdict.Action != deleteguard.Delete:
		return deletionForecast{
			kind:       deletionDue,
			cause:      "only the PersistentVolume is removed: " + verdict.Cause.Error(),
			keepsFiles: verdict.Action == deleteguard.Keep,
		}
	}
	return unscheduledDeletion(deletionDue, "it has no delete delay, or the delay has ended")
}

// afterPodExit says what happens to the volume of a Terminating claim once its pods have stopped.
func (v *volume) afterPodExit(kept error) retention.PodExit {
	held := retention.Held{
		PV:          v.pv,
		Class:       v.class,
		Settings:    v.driver.objects.Settings,
		Serving:     v.driver.serving,
		NotCSI:      v.driver.notCSI,
		DriverPods:  v.driver.pods,
		KeptBecause: kept,
	}
	return held.AfterPodExit()
}

// rebinds says whether a matching claim with the old name gets the volume without a command. It
// returns yes, no or unknown.
func (s *clusterState) rebinds(v *volume) string {
	isAnotherReserved := slices.ContainsFunc(s.byClaim[v.claimKey], func(other *volume) bool {
		return other != v && other.state == reserved
	})
	switch {
	case v.pv.DeletionTimestamp != nil, isAnotherReserved:
		return no
	case v.state == reserved:
		// Kubernetes binds a reserved volume itself, whatever the class says.
		return yes
	case v.driver.serving.IsOriginal(), v.driver.notCSI, !rebind.Enabled(v.class):
		return no
	}

	decision := rebind.Decide(s.rebindFacts(v))
	lacksDelay := slices.ContainsFunc(decision.PassedOver, func(skipped rebind.PassedOver) bool {
		return skipped.PV.Name == v.pv.Name && skipped.Reason == rebind.Unprotected
	})
	needsUnreadableNamespace := decision.NeedsNamespace && s.namespaces[v.claimKey.Namespace].err != nil
	switch {
	case lacksDelay && v.mayHaveUnseenDelay():
		return unknown
	case decision.PV == nil, decision.PV.Name != v.pv.Name, decision.Action == rebind.AwaitUser:
		return no
	case !v.driver.serving.IsOurs(), needsUnreadableNamespace:
		return unknown
	}
	return yes
}

// rebindFacts returns what the sidecar would see when it decides whether to rebind the volume. If
// the claim is gone or deleted, it assumes a new claim that fits. The volume must have a class.
func (s *clusterState) rebindFacts(v *volume) rebind.BindingFacts {
	claim := s.claims[v.claimKey]
	if claim == nil || s.isDeleted(claim) {
		claim = undo.ClaimFor(v.pv, v.claimKey.Name)
		claim.UID = "next-claim"
		claim.CreationTimestamp = metav1.NewTime(s.now)
		claim.Spec.VolumeName = ""
		claim.Annotations = map[string]string{wellknown.AnnStorageProvisioner: v.class.Provisioner}
	}

	objects := v.driver.objects
	facts := rebind.BindingFacts{
		Settings:      objects.Settings,
		Claim:         claim,
		Class:         v.class,
		Circumstances: objects.Circumstances(claim),
	}
	for _, candidate := range s.byClaim[v.claimKey] {
		pv := candidate.pv
		isPhaseOutdated := candidate.state == released && !pkgvolume.ShowsRelease(pv)
		if candidate.state == terminating || isPhaseOutdated {
			pv = candidate.asReleased(s.now)
		}
		facts.Volumes = append(facts.Volumes, rebind.VolumeOf(objects.Settings, pv, v.class, s.now))
	}
	return facts
}
