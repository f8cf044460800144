package deletions

import (
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// deletion is what is known about the DeleteVolume calls for one volume. The driver may keep working
// on a call that has timed out, so PVCs that would get the same data have to wait.
type deletion struct {
	volume provisioning.BackingVolume
	// announced is set between Tracker.Begin and Tracker.End. It makes PVCs wait in any phase.
	announced bool
	phase     phase
	// settlesAt is when the unanswered calls have settled: the driver is assumed to have finished them.
	settlesAt time.Time
	// expectedUntil is how long a recreated PVC waits for a call that Tracker.Expect has promised.
	expectedUntil time.Time
}

// phase says what the driver may still be doing about the calls that have ended. The table has all
// changes of the phase. Events with a capital are methods of Tracker. An unsent call changes nothing.
//
//	Event                            From                             To
//	a call succeeds                  any                              finished
//	a call gets no answer            any                              repeating, or settling without a PV
//	a call fails otherwise           inherited, stamped or repeating  settling
//	Inherit                          finished or inherited            stamped
//	Confirmed                        stamped                          finished
//	Delayed, Missed, Idle or Forget  repeating                        settling
//	Idle or Forget                   inherited                        finished
type phase int

const (
	// finished means that the driver is doing nothing.
	finished phase = iota
	// inherited means that an earlier process may have made a call. Claims wait until that has settled.
	inherited
	// stamped is like inherited, for a call that is known to have been sent. It counts for longer, and
	// whatever becomes of the PV.
	stamped
	// repeating means that a call got no answer, and that the deleter will repeat it. Claims wait for the
	// repeat even after settlesAt, because a backoff or a slow API server can delay it that long.
	repeating
	// settling means that claims wait until the last unanswered call has settled, and not for a repeat.
	settling
)

// inherit records the call of an earlier process. An unanswered call of this process is later, and so
// settles later too.
func (d *deletion) inherit(settlesAt time.Time) {
	isLaterStamp := d.phase == stamped && settlesAt.After(d.settlesAt) // A lagging cache can show an older one.
	if d.phase == finished || d.phase == inherited || isLaterStamp {
		d.phase = stamped
		d.settlesAt = settlesAt
	}
}

// callEnded records the result of a call that was sent. settlesAt applies if the call got no answer.
// inheritedUntil is when a call of an earlier process settles if nothing is known about it.
func (d *deletion) callEnded(err error, settlesAt, inheritedUntil time.Time) {
	switch {
	case err == nil:
		d.phase = finished
	case outcome.MayBeRunning(err):
		d.settlesAt = settlesAt
		d.phase = repeating
		if d.volume.PV == nil { // This is the provisioner's cleanup, which may never repeat the call.
			d.phase = settling
		}
	case d.phase == stamped && inheritedUntil.Before(d.settlesAt):
		// The earlier call has probably failed in the same way. Each attempt writes a new stamp, so in a
		// crash loop the longer wait would never end.
		d.settlesAt = inheritedUntil
		d.phase = settling
	case d.phase != finished: // The error says nothing about an earlier call.
		d.phase = settling
	}
}

// cancelRepeat applies Tracker.Delayed: claims no longer wait for the repeat of an unanswered call.
func (d *deletion) cancelRepeat() {
	if d.phase == repeating {
		d.phase = settling
	}
}

// miss applies Tracker.Missed: claims no longer wait for any call that hasn't been sent.
func (d *deletion) miss() {
	d.cancelRepeat()
	d.expectedUntil = time.Time{}
}

// becomeIdle applies Tracker.Idle and Tracker.Forget, which also rule out a call of an earlier process.
func (d *deletion) becomeIdle() {
	d.miss()
	if d.phase == inherited {
		d.phase = finished
	}
}

// isOpenEnded reports whether the deletion lasts until a call ends, rather than until settlesAt.
func (d *deletion) isOpenEnded() bool { return d.announced || d.phase == repeating }

// isUnsettled reports whether the driver may be working on an unanswered call at that time.
func (d *deletion) isUnsettled(t time.Time) bool { return d.phase != finished && t.Before(d.settlesAt) }

// endFor returns until when the deletion holds back a PVC of that name, unless it is open-ended.
func (d *deletion) endFor(claim types.NamespacedName) (end time.Time) {
	if d.phase != finished {
		end = d.settlesAt
	}
	if claim == d.volume.Claim && end.Before(d.expectedUntil) {
		end = d.expectedUntil
	}
	return end
}

func (d *deletion) isOver(now time.Time) bool {
	return !d.isOpenEnded() && !now.Before(d.endFor(d.volume.Claim))
}

// holdsBack reports whether v must not be created while the driver may be working on the deletion.
func (d *deletion) holdsBack(v provisioning.BackingVolume) bool {
	if v.Handle != "" && v.Handle == d.volume.Handle {
		return true
	}

	// On EFS, many PVCs can have access points to one directory, and each gets its own DeleteVolume call.
	// A PVC that waited for all of them might wait forever, so it waits only for a PVC of its own name.
	isOtherAccessPoint := v.Directory.Family == directory.AccessPoint && d.volume.Claim != v.Claim
	return d.volume.Directory.Known && d.volume.Directory.Same(v.Directory) && !isOtherAccessPoint
}
