package deleted

import (
	"cmp"
	"encoding/json"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// receipt is the value of wellknown.AnnUndeleted, which later releases read. A reservation erases the time of the
// release, and --as-claim the name of the claim, so a repeated command could not find either.
type receipt struct {
	// From is the name of the deleted claim. To is that of the claim which the command binds or creates; "" for none.
	From string `json:"from"`
	To   string `json:"to,omitempty"`
	// SafeUntil is safety.until as it was before the write.
	SafeUntil time.Time `json:"safeUntil,omitzero"`
}

// receipt returns what the command has left on the volume. It is zero if there is none, or if that is outdated.
func (v *volume) receipt() (r receipt) {
	text := v.pv.Annotations[wellknown.AnnUndeleted]
	if text == "" || v.state == released || json.Unmarshal([]byte(text), &r) != nil || cmp.Or(r.To, r.From) != v.claim.Name {
		return receipt{}
	}
	return r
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

// noCountdown is the safety of a volume that is kept until somebody changes an object. That is not taken for granted
// forever, because it is stored in the receipt.
func noCountdown(now time.Time) safety {
	return safety{until: now.Add(time.Hour), doubt: "it was judged more than an hour ago"}
}

func (v *volume) safety(now time.Time) safety {
	if guard.Retains(v.pv) {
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
	d := v.driver.objects.Settings.DeletionDelay(v.asReleased(now), v.class, now)
	// Without leader election no Lease may show the sidecar. But only csi-provisioner copies the delay to a volume.
	_, hasCopy := v.pv.Annotations[wellknown.AnnDeleteDelay]
	hasNone := d.Duration == 0 && d.Err == nil
	switch {
	case v.driver.original:
		return safety{doubt: "external-provisioner deletes a released volume at once"}
	case !v.driver.objects.Settings.OursPV(v.pv):
		return safety{doubt: "another provisioner deletes it, which knows no delete delay"}
	case hasNone && v.mayHaveUnseenDelay():
		return safety{doubt: "it shows no delete delay, and the sidecar's --delete-delay is unknown"}
	case hasNone:
		return safety{doubt: "it has no delete delay"}
	case !v.driver.ours && !hasCopy:
		return safety{doubt: "nothing shows that the sidecar knows its delete delay"}
	case d.Err != nil: // The sidecar keeps a volume whose delay is invalid.
		return noCountdown(now)
	case v.releasedAt(now).IsZero():
		return safety{until: d.Until.UTC(), doubt: "it does not tell when its delete delay began"}
	}
	return safety{until: d.Until.UTC(), doubt: "its delete delay ended at " + d.Until.UTC().Format(time.RFC3339)}
}
