package deleted

import (
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// safety says until when a volume's data is certain to be intact, and so whether a write comes in
// time to save it.
type safety struct {
	// until is the time before which DeleteVolume isn't called. It is zero if DeleteVolume may have
	// been called at any time.
	until time.Time
	// doubt is why the data may be gone from then on.
	doubt string
}

// covers reports whether the data was safe during the whole second of the timestamp. Timestamps of
// Kubernetes are cut to seconds.
func (s safety) covers(timestamp time.Time) bool { return !timestamp.Add(time.Second).After(s.until) }

// noCountdown is the safety of a volume that is kept until somebody changes an object. It still
// ends after an hour, because it is stored in the receipt, where it must not stay valid forever.
func noCountdown(now time.Time) safety {
	return safety{until: now.Add(time.Hour), doubt: "it was last checked more than an hour ago"}
}

// safetyAt returns the safety of the volume in a snapshot that was read at the given time.
func (v *volume) safetyAt(now time.Time) safety {
	if v.deletionSent() { // Neither Retain nor a delay that was set afterwards undoes the call.
		return safety{doubt: waits.DescribeSent(v.pv)}
	}
	// A terminating volume is safe because no deletion begins before the PV is Released, and
	// undelete's write applies only to the version that was read.
	if guard.Retains(v.pv) || v.state == terminating {
		return noCountdown(now)
	}
	countdown := v.safetyOfDelay(now)
	if v.state == released {
		return countdown
	}

	// The volume is reserved or in use, so its countdown was stopped earlier: at the latest when
	// the PV got its present phase. The data is safe if that was before the deadline.
	if r := v.receipt(); r.From != "" {
		countdown.until = r.SafeUntil
	}
	stoppedAt := now
	if changed := v.pv.Status.LastPhaseTransitionTime; changed != nil && !showsRelease(v.pv) {
		stoppedAt = changed.Time
	}
	if countdown.covers(stoppedAt) {
		return noCountdown(now)
	}
	return safety{doubt: "nothing shows that it was reserved during a delete delay"}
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

	switch {
	case v.driver.noDelayReason() != "":
		return safety{doubt: v.driver.noDelayReason()}
	case !settings.OursPV(v.pv):
		return safety{doubt: "another provisioner deletes it, and ignores delete delays"}
	case hasNoDelay && v.mayHaveUnseenDelay():
		return safety{doubt: "it shows no delete delay, and the sidecar's --delete-delay is unknown"}
	case hasNoDelay:
		return safety{doubt: "it has no delete delay"}
	case !v.driver.runsCSIProvisioner && !hasCopiedDelay:
		return safety{doubt: "nothing shows that the sidecar enforces its delete delay"}
	case deleteDelay.Err != nil:
		// The sidecar keeps a volume whose delay is invalid.
		return noCountdown(now)
	case v.releasedAt(now).IsZero():
		return safety{until: until, doubt: "the start of its delete delay is unknown"}
	}
	return safety{until: until, doubt: "its delete delay ended at " + until.Format(time.RFC3339)}
}

// withDoubt returns the plan with the doubt that an earlier write has left about its volume, if
// there is one. doubts are indexed by PV name.
func (p plan) withDoubt(doubts map[string]string) plan {
	if p.volume != nil && doubts[p.pv.Name] != "" {
		p.safety = safety{doubt: doubts[p.pv.Name]}
	}
	return p
}
