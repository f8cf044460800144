package deleted

import (
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// delay returns the configured delete delay of the volume, even if that is not released.
func (v *volume) delay(now time.Time) provisioning.DeletionDelay {
	return v.driver.objects.Settings.DeletionDelay(v.asReleased(now), v.class, now)
}

// safety says whether a write comes in time.
type safety struct {
	// until is the time before which DeleteVolume is not called; zero if it may have been called at any time.
	until time.Time
	// doubt is why the data may be gone from then on.
	doubt string
}

// covers reports whether the data was safe during the whole second of that timestamp.
func (s safety) covers(stamp time.Time) bool { return !stamp.Add(time.Second).After(s.until) }

// doubting returns the plan with the doubt that an earlier write has left about its volume, if there is one.
func (p plan) doubting(doubts map[string]string) plan {
	if p.volume != nil && doubts[p.pv.Name] != "" {
		p.safe = safety{doubt: doubts[p.pv.Name]}
	}
	return p
}

// noCountdown is the safety of a volume that is kept until somebody changes an object. That is not taken for granted
// forever, because it is stored in the receipt.
func noCountdown(now time.Time) safety {
	return safety{until: now.Add(time.Hour), doubt: "it was last checked more than an hour ago"}
}

func (v *volume) safety(now time.Time) safety {
	// The write is for the version that was read, and no deletion begins before a version is Released.
	if guard.Retains(v.pv) || v.state == terminating {
		return noCountdown(now)
	}
	before := v.safetyOfDelay(now)
	if v.state == released {
		return before
	}
	// The countdown was stopped earlier, at the latest when the volume got its present phase.
	if r := v.receipt(); r.From != "" {
		before.until = r.SafeUntil
	}
	stopped := now
	if changed := v.pv.Status.LastPhaseTransitionTime; changed != nil && !showsRelease(v.pv) {
		stopped = changed.Time
	}
	if before.covers(stopped) {
		return noCountdown(now)
	}
	return safety{doubt: "nothing shows that it was reserved during a delete delay"}
}

func (v *volume) safetyOfDelay(now time.Time) safety {
	d := v.delay(now)
	// Without leader election no Lease may show the sidecar. But only csi-provisioner copies the delay to a volume.
	_, hasCopy := v.pv.Annotations[wellknown.AnnDeleteDelay]
	hasNone := d.Duration == 0 && d.Err == nil
	switch {
	case v.driver.ignoresDelays() != "":
		return safety{doubt: v.driver.ignoresDelays()}
	case !v.driver.objects.Settings.OursPV(v.pv):
		return safety{doubt: "another provisioner deletes it, and ignores delete delays"}
	case hasNone && v.mayHaveUnseenDelay():
		return safety{doubt: "it shows no delete delay, and the sidecar's --delete-delay is unknown"}
	case hasNone:
		return safety{doubt: "it has no delete delay"}
	case !v.driver.ours && !hasCopy:
		return safety{doubt: "nothing shows that the sidecar enforces its delete delay"}
	case d.Err != nil: // The sidecar keeps a volume whose delay is invalid.
		return noCountdown(now)
	case v.releasedAt(now).IsZero():
		return safety{until: d.Until.UTC(), doubt: "the start of its delete delay is unknown"}
	}
	return safety{until: d.Until.UTC(), doubt: "its delete delay ended at " + d.Until.UTC().Format(time.RFC3339)}
}
