package deleted

import (
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	pkgvolume "github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// safety says until when a volume is protected from deletion, and so whether a write comes in time to
// save it. It doesn't rule out a deletion that began before the protection: proof.go does that.
type safety struct {
	// until is the time before which DeleteVolume isn't called. It is zero if DeleteVolume may have
	// been called at any time.
	until time.Time
	// doubt is why the data may be gone from then on.
	doubt string
	// released is the time of the release if the doubt is only due to a read that has failed, so that
	// a later run can confirm the delete delay. It is zero otherwise.
	released time.Time
}

// covers reports whether the data was safe during the whole second of the timestamp. Timestamps of
// Kubernetes are cut to seconds.
func (s safety) covers(timestamp time.Time) bool { return !timestamp.Add(time.Second).After(s.until) }

// noCountdown is the safety of a volume that is kept until somebody changes an object. It still
// ends after an hour, because it is stored in the receipt, where it must not stay valid forever.
func noCountdown(now time.Time) safety {
	return safety{until: now.Add(time.Hour), doubt: "it was last checked more than an hour ago"}
}

// safetyAt returns the safety of the volume in a cluster state that was read at the given time.
func (v *volume) safetyAt(now time.Time) safety {
	if doubt := v.lastingDoubt(now); doubt != "" {
		return safety{doubt: doubt}
	}
	// A terminating volume is safe because no deletion begins before the PV is Released, and
	// undelete's write applies only to the version that was read.
	if deleteguard.Retains(v.pv) || v.state == terminating {
		return noCountdown(now)
	}
	countdown := v.safetyOfDelay(now)
	// Likewise, none begins before the shield is removed, whichever program runs. A delay may last longer.
	if shielded := noCountdown(now); shield.Has(v.pv) && (v.state != released || countdown.until.Before(shielded.until)) {
		return shielded
	}
	if v.state == released {
		return countdown
	}

	// The volume is reserved or in use, so its data is safe if the countdown stopped before the deadline.
	if deadline := v.receipt().SafeUntil; !deadline.IsZero() {
		countdown.until = deadline
	}
	if countdown.covers(v.countdownStoppedAt(now)) {
		return noCountdown(now)
	}
	return safety{doubt: unconfirmedReservation}
}

// safetyOfDelay returns the safety that the delete delay gives the volume, even if the volume isn't
// released.
func (v *volume) safetyOfDelay(now time.Time) safety {
	settings := v.driver.objects.Settings
	deleteDelay := settings.DeletionDelay(v.asReleased(now), v.class, now)
	hasNoDelay := deleteDelay.Duration == 0 && deleteDelay.Err == nil
	until := deleteDelay.Until.UTC()
	// Without leader election, there may be no Lease that shows the sidecar. But only
	// csi-provisioner copies the delay to a PV.
	_, hasCopiedDelay := v.pv.Annotations[wellknown.AnnDeleteDelay]
	// The copy stays after a rollback, so it proves nothing beside a rival.
	isEnforced := v.driver.serving.IsOurs() || (hasCopiedDelay && !v.driver.serving.HasRival)

	switch {
	case v.driver.noDelayReason() != "":
		return safety{doubt: v.driver.noDelayReason()}
	case !settings.OursPV(v.pv):
		return safety{doubt: "another provisioner deletes it, and ignores delete delays"}
	case hasNoDelay && v.mayHaveUnseenDelay():
		return safety{doubt: "it shows no delete delay, and the sidecar's --delete-delay is unknown"}
	case hasNoDelay:
		return safety{doubt: "it has no delete delay"}
	case !isEnforced:
		return safety{doubt: "nothing shows that the sidecar enforces its delete delay"}
	case deleteDelay.Err != nil:
		// The sidecar keeps a volume whose delay is invalid.
		return noCountdown(now)
	case v.releasedAt(now).IsZero():
		return safety{until: until, doubt: "the start of its delete delay is unknown"}
	}
	return safety{until: until, doubt: "its delete delay ended at " + until.Format(time.RFC3339)}
}

// countdownStoppedAt returns the latest time at which a volume that is reserved or in use can have
// left its countdown. That is when the PV got its present phase.
func (v *volume) countdownStoppedAt(now time.Time) time.Time {
	if changed := v.pv.Status.LastPhaseTransitionTime; changed != nil && !pkgvolume.ShowsRelease(v.pv) {
		return changed.Time
	}
	return now
}

// safetyOf returns the volume's safety for a plan. It has a deadline only if the data is safe now.
func (s *clusterState) safetyOf(v *volume) safety {
	if doubt := s.doubtAbout(v); doubt != "" {
		return safety{doubt: doubt}
	}
	current := v.safetyAt(s.now)
	if current.covers(s.now) {
		return current
	}

	doubtful := safety{doubt: current.doubt}
	if err := s.inventory.Err(); err != nil && !isPermanent(err) && v.isInDelayIfEnforced(s.now) {
		doubtful.released = v.releasedAt(s.now)
	}
	return doubtful
}

// isInDelayIfEnforced reports whether the volume is released, and would be safe if csi-provisioner
// were seen to serve its driver.
func (v *volume) isInDelayIfEnforced(now time.Time) bool {
	assumed := *v
	assumed.driver = new(*v.driver)
	assumed.driver.serving = v.driver.serving.OursUnlessOriginal()
	return v.state == released && assumed.safetyOfDelay(now).covers(now)
}
